#!/bin/bash
# Sourced by service.sh. Writes what Apache's worker needs besides its properties, and sets the options of its JVM.
set -euo pipefail

# Java reads properties files as Latin-1, so other characters of a password need escapes.
escape_unicode() {
  local LC_ALL=C.UTF-8 text character code index
  while IFS= read -r text; do
    for ((index = 0; index < ${#text}; index++)); do
      character=${text:index:1}
      printf -v code %d "'$character"
      if ((code < 128)); then
        printf %s "$character"
      elif ((code < 65536)); then
        printf '\\u%04x' "$code"
      else
        printf '\\u%04x\\u%04x' $((0xd7c0 + code / 1024)) $((0xdc00 + code % 1024))
      fi
    done
    echo
  done
}

# rest_login NAME PASSWORD prints a line of the REST API's password file.
rest_login() {
  printf '%s=' "$(printf %s "$1" | sed 's/[\\ =:#!]/\\&/g')"
  printf '%s\n' "${2%$'\n'}" | sed 's/[\\ ]/\\&/g'
}

# Without a login, every caller of the REST API could use the worker's credentials.
if [[ $SECURITY_PROTOCOL == SASL* ]]; then
  {
    rest_login "${SASL_USER:?}" "${SASL_PASSWORD:?}"
    for variable in "${!REST_USER_@}"; do
      password=${variable/USER/PASSWORD}
      rest_login "${!variable}" "${!password}"
    done
  } | escape_unicode >/run/vltava/rest.properties
  unset "${!REST_PASSWORD_@}"
  extension=org.apache.kafka.connect.rest.basic.auth.extension
  echo "KafkaConnect { $extension.PropertyFileLoginModule required file=\"/run/vltava/rest.properties\"; };" \
    >/run/vltava/jaas.conf
  # The last line of a key counts, so this one keeps the user's own extensions.
  others=$(sed -n 's/^rest\.extension\.classes=\(..*\)/,\1/p' /run/vltava/service.properties)
  echo "rest.extension.classes=$extension.BasicAuthSecurityRestExtension$others" >>/run/vltava/service.properties
  export KAFKA_OPTS="-Djava.security.auth.login.config=/run/vltava/jaas.conf ${KAFKA_OPTS:-}"
fi
escape_unicode </run/vltava/service.properties >/run/vltava/escaped
mv /run/vltava/escaped /run/vltava/service.properties

# keytool imports only the first certificate of a file. The files of an earlier start of this container may exist.
if [[ -d /etc/vltava-https ]]; then
  rm -f /run/vltava/trust.p12 /run/vltava/ca-*.crt
  awk '/BEGIN CERTIFICATE/ { count++ } count { print > ("/run/vltava/ca-" count ".crt") }' /etc/vltava-https/ca.crt
  for certificate in /run/vltava/ca-*.crt; do
    keytool -importcert -noprompt -file "$certificate" -alias "$certificate" -storetype PKCS12 -storepass changeit \
      -keystore /run/vltava/trust.p12
  done
fi

# Apache's own configuration also writes log files, which nothing would delete.
cat >/run/vltava/log4j2.properties <<'END'
appender.stdout.type=Console
appender.stdout.name=stdout
appender.stdout.layout.type=PatternLayout
appender.stdout.layout.pattern=[%d] %p %X{connector.context}%m (%c)%n
rootLogger.level=INFO
rootLogger.appenderRef.stdout.ref=stdout
END
export KAFKA_LOG4J_OPTS=${KAFKA_LOG4J_OPTS:--Dlog4j2.configurationFile=/run/vltava/log4j2.properties}
export KAFKA_HEAP_OPTS=${KAFKA_HEAP_OPTS:--XX:MaxRAMPercentage=60}
export LOG_DIR=${LOG_DIR:-/tmp}
