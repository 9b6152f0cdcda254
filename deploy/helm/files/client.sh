#!/bin/bash
# Sourced by the job, the services and the examples. Writes a client configuration and defines the functions below.
set -euo pipefail
: "${BOOTSTRAP_SERVERS:?}" "${SECURITY_PROTOCOL:?}"

write_properties() {
  echo "security.protocol=$SECURITY_PROTOCOL"
  if [[ $SECURITY_PROTOCOL == *SSL ]]; then
    printf '%s\n' ssl.truststore.type=PEM ssl.truststore.location=/etc/vltava-tls/ca.crt
  fi
  if [[ $SECURITY_PROTOCOL == SASL* ]]; then
    local module=scram.Scram password=${SASL_PASSWORD%$'\n'}
    if [[ ${SASL_MECHANISM:?} == PLAIN ]]; then module=plain.Plain; fi
    # The first pass escapes for JAAS, and the second for the properties file.
    password=$(printf '%s' "$password" | sed -e 's/[\\"]/\\&/g' -e 's/\\/\\\\/g')
    echo "sasl.mechanism=$SASL_MECHANISM"
    echo "sasl.jaas.config=org.apache.kafka.common.security.${module}LoginModule required" \
      "username=\"${SASL_USER:?}\" password=\"$password\";"
  fi
}
(umask 077 && write_properties >/run/vltava/client.properties)

# Runs a subcommand of vltava against the cluster.
client() {
  vltava "$@" --bootstrap-server "$BOOTSTRAP_SERVERS" --command-config /run/vltava/client.properties
}

# Repeats a command for up to five minutes, because the brokers may still be starting.
retry() {
  local deadline=$((SECONDS + 300))
  until "$@"; do
    ((SECONDS < deadline)) || return 1
    sleep 2
  done
}

# set_user NAME PASSWORD. A line break at the end of a Secret's value is not part of the password.
set_user() {
  PASSWORD=${2%$'\n'} client users set "$1" --password-env PASSWORD
}
