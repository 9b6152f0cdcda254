#!/bin/bash
# Starts the node of this pod. The keys that differ between pods are passed as variables, and arguments go to `vltava serve`.
set -euo pipefail
: "${POD_NAME:?}" "${POD_DOMAIN:?}" "${FIRST_NODE_ID:?}" "${CONTROLLER_PODS:?}" "${IS_BROKER:?}"

ordinal=${POD_NAME##*-}
roles=() bound=() advertised=()

# listen NAME PORT [ADVERTISED_ADDRESS]
listen() {
  bound+=("$1://:$2")
  advertised+=("$1://${3:-$POD_NAME.$POD_DOMAIN:$2}")
}

join() {
  local IFS=,
  echo "$*"
}

# A key store is one PEM file, and the Secret has two. The node reloads the file when it changes.
update_key_store() {
  local pem
  pem=$(cat /etc/vltava-tls/tls.key && echo && cat /etc/vltava-tls/tls.crt) || return
  (umask 077 && echo "$pem" >/run/vltava/node.pem.new) && mv /run/vltava/node.pem.new /run/vltava/node.pem
}

if [[ $IS_BROKER == true ]]; then
  roles+=(broker)
  listen CLIENT 9092
  listen INTERNAL 9094
  if [[ -n ${EXTERNAL_ADDRESSES:-} ]]; then
    read -ra addresses <<<"$EXTERNAL_ADDRESSES"
    listen EXTERNAL 9095 "${addresses[ordinal]}"
  fi
  if [[ -f /run/vltava/rack ]]; then
    KAFKA_BROKER_RACK=$(</run/vltava/rack)
    export KAFKA_BROKER_RACK
  fi
fi
if ((ordinal < CONTROLLER_PODS)); then
  roles+=(controller)
  listen CONTROLLER 9093
fi

if [[ -v ADMIN_PASSWORD ]]; then
  password=${ADMIN_PASSWORD%$'\n'}
  if [[ -z $password || $password == *[\"\\$'\n']* ]]; then
    echo "the password in auth.adminSecretName must not be empty or contain quotes, backslashes or line breaks" >&2
    exit 1
  fi
  login="org.apache.kafka.common.security.plain.PlainLoginModule required"
  login+=" username=\"admin\" password=\"$password\" user_admin=\"$password\";"
  export KAFKA_LISTENER_NAME_INTERNAL_PLAIN_SASL_JAAS_CONFIG=$login
  export KAFKA_LISTENER_NAME_CONTROLLER_PLAIN_SASL_JAAS_CONFIG=$login
fi

if [[ -d /etc/vltava-tls ]]; then
  update_key_store
  while sleep 5 && kill -0 $$ 2>/dev/null; do update_key_store || true; done >/dev/null 2>&1 &
fi

KAFKA_NODE_ID=$((FIRST_NODE_ID + ordinal)) KAFKA_PROCESS_ROLES=$(join "${roles[@]}")
KAFKA_LISTENERS=$(join "${bound[@]}") KAFKA_ADVERTISED_LISTENERS=$(join "${advertised[@]}")
export KAFKA_NODE_ID KAFKA_PROCESS_ROLES KAFKA_LISTENERS KAFKA_ADVERTISED_LISTENERS
exec vltava serve /etc/vltava/server.properties --from-env "$@"
