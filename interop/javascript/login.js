// KafkaJS plays the logins of a JSON file, one after the other: see interop/security/logins.py.
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import kafkajs from 'kafkajs'

const { Kafka, logLevel, Partitioners } = kafkajs

const PATIENCE_MS = 1_000 * Number(process.env.DEADLINE_SECONDS ?? 120)
const PAUSE_MS = 100
// The longest stall that .ci/delays/run injects, if its caller has set one.
const MAX_DELAY_MS = Number(process.env.MAX_DELAY_MS ?? 0)

const say = (login, word) => console.log(`${login.name}\t${word}`)

const read = (path) => (path ? readFileSync(path, 'utf8') : undefined)

const connect = ({ server, protocol, mechanism, ...login }) =>
  new Kafka({
    brokers: [server],
    ssl: protocol.endsWith('SSL') && { ca: read(login.authority), cert: read(login.certificate), key: read(login.key) },
    sasl: mechanism
      ? { mechanism, username: login.user, password: login.password, oauthBearerProvider: async () => ({ value: login.token }) }
      : undefined,
    // A second, the default, is little on a busy machine.
    connectionTimeout: PATIENCE_MS,
    // A session is renewed in its last quarter. The default of ten seconds can exceed a whole session here.
    reauthenticationThreshold: 1_000 + MAX_DELAY_MS,
    retry: { initialRetryTime: 50, retries: 5 },
    logLevel: logLevel.NOTHING,
  })

const play = async (login) => {
  const kafka = connect(login)
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  const consumer = kafka.consumer({ groupId: login.name, maxWaitTimeInMs: 100 })
  const seen = new Set()

  /** Writes a record, and waits until it comes back. */
  const passOn = async () => {
    const [{ baseOffset }] = await producer.send({ topic: login.topic, messages: [{ value: 'a record' }] })
    for (const deadline = Date.now() + PATIENCE_MS; !seen.has(baseOffset); await pause(10)) {
      if (Date.now() > deadline) {
        throw new Error(`the record at ${baseOffset} does not come back`)
      }
    }
  }

  try {
    await producer.connect()
    await consumer.connect()
    await consumer.subscribe({ topics: [login.topic], fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void seen.add(message.offset) })
    await passOn()
    if (login.until) {
      say(login, 'at work')
      while (!existsSync(login.until)) {
        await pause(PAUSE_MS)
        await passOn()
      }
      await passOn()
    }
  } finally {
    await consumer.disconnect()
    await producer.disconnect()
  }
}

const outcome = async (login, attempts = 5) => {
  try {
    await play(login)
    return 'ok'
  } catch (error) {
    const first = cause(error)
    // A connection that is closed may take the reason with it: the next attempt tells.
    const isLost = ['ECONNRESET', 'EPIPE'].includes(first.code)
    return isLost && attempts > 1 ? outcome(login, attempts - 1) : reason(login, first)
  }
}

const cause = (error) => (error.cause ? cause(error.cause) : error)

const reason = (login, first) => {
  // KafkaJS does not look at the answer to a token: its next request is what is refused.
  const isStranger = first.name === 'KafkaJSConnectionClosedError' || first.type === 'ILLEGAL_SASL_STATE'
  if (first.name === 'KafkaJSSASLAuthenticationError' || (login.mechanism === 'OAUTHBEARER' && isStranger)) {
    return 'authentication'
  }
  // Codes of OpenSSL, such as CERT_HAS_EXPIRED and ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED.
  return /CERT|SIGNATURE|SSL/.test(first.code) ? 'tls' : `${first.name}: ${first.message}`.replaceAll('\n', ' ')
}

for (const login of JSON.parse(read(process.argv[2]))) {
  say(login, await outcome(login))
}
// Whoever was refused may have left timers behind.
process.exit()
