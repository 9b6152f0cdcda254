#!/bin/bash
# Starts the node of this pod. The keys that differ between pods are passed as variables, and arguments go to `vltava serve`.
set -euo pipefail
: "${POD_NAME:?}" "${POD_DOMAIN:?}" "${FIRST_NODE_ID:?}" "${CONTROLLER_PODS:?}" "${IS_BROKER:?}"

ordinal=${POD_NAME##*-}
roles=() bound=() advertised=()
read -ra sets <<<"${LISTENER_SETS:-1}"

# listen NAME PORT [ADVERTISED_ADDRESS]. Set 2 has the same listeners as set 1, with ports that are 100 higher.
listen() {
  local address=${3:-$POD_NAME.$POD_DOMAIN:$2} host set offset port
  host=${address%:*}
  if [[ $host == *:* ]]; then host="[$host]"; fi
  for set in "${sets[@]}"; do
    offset=$(((set - 1) * 100))
    port=$(($2 + offset))
    bound+=("$1${set#1}://:$port")
    advertised+=("$1${set#1}://$host:$((${address##*:} + offset))")
  done
}

# password VARIABLE VALUE_NAME. A restarted container keeps its pod's password, even if the Secret was edited.
password() {
  local file=/run/vltava/$1 text=${!1%$'\n'}
  if [[ ! -s $file ]]; then
    if [[ -z $text || $text == *[\"\\$'\n']* ]]; then
      echo "the password in $2 must not be empty or contain quotes, backslashes or line breaks" >&2
      return 1
    fi
    (umask 077 && printf '%s' "$text" >"$file")
  fi
  cat "$file"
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

# Joins the operator's revocation lists with those that the values name. The node needs one list from its start on, so
# the first is an empty one, of a CA that does not exist.
update_revocations() {
  local lists=(-)
  if [[ -n $own_lists ]]; then
    # The empty list would hide this. With an unusable file, the node keeps its lists and reports it, or does not start.
    if ! grep -q 'BEGIN X509 CRL' "$own_lists"; then
      echo "vltava.ssl.crl.location: $own_lists is missing, or has no PEM block X509 CRL" >&2
      : >/run/vltava/crl.pem
      return
    fi
    lists+=("$own_lists")
  fi
  if [[ -f /etc/vltava-revocations/crl.pem ]]; then lists+=(/etc/vltava-revocations/crl.pem); fi
  # `awk 1` ends each file with a line break.
  echo "-----BEGIN X509 CRL-----
MIG3MF4CAQEwCgYIKoZIzj0EAwIwHTEbMBkGA1UEAwwSdmx0YXZhLXBsYWNlaG9s
ZGVyFw0yMDAxMDEwMDAwMDBaGA85OTk5MTIzMTIzNTk1OVqgDjAMMAoGA1UdFAQD
AgEBMAoGCCqGSM49BAMCA0kAMEYCIQC63yZaVJQ8CYnLtmvilmYivDn1cnW7yOcx
8ZLyAhw3GwIhAJv9N2Pa+/wY5qr7P165Buu2qBx34q7Wyv2rUFL1MqYH
-----END X509 CRL-----" | awk 1 "${lists[@]}" >/run/vltava/crl.pem.new &&
    mv /run/vltava/crl.pem.new /run/vltava/crl.pem
}

if [[ $IS_BROKER == true ]]; then
  roles+=(broker)
  listen CLIENT 9092
  listen INTERNAL 9094
  if [[ -n ${EXTERNAL_ADDRESSES:-} ]]; then
    read -ra addresses <<<"$EXTERNAL_ADDRESSES"
    listen EXTERNAL 9095 "${addresses[ordinal]}"
  fi
  # This listener has a fixed protocol, so it belongs to no set.
  if [[ -d /etc/vltava-clients-ca ]]; then
    port=9096
    bound+=("MTLS://:$port")
    advertised+=("MTLS://$POD_NAME.$POD_DOMAIN:$port")
    export KAFKA_LISTENER_NAME_MTLS_SSL_CLIENT_AUTH=required
    export KAFKA_LISTENER_NAME_MTLS_SSL_TRUSTSTORE_LOCATION=/etc/vltava-clients-ca/ca.crt
    own_lists=${KAFKA_VLTAVA_SSL_CRL_LOCATION:-$(sed -n 's/^vltava\.ssl\.crl\.location=//p' /etc/vltava/server.properties)}
    update_revocations
    while sleep 5 && kill -0 $$ 2>/dev/null; do update_revocations || true; done >/dev/null 2>&1 &
    export KAFKA_VLTAVA_SSL_CRL_LOCATION=/run/vltava/crl.pem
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
  current=$(password ADMIN_PASSWORD auth.adminSecretName)
  login="org.apache.kafka.common.security.plain.PlainLoginModule required"
  login+=" username=\"admin\" password=\"$current\" user_admin=\"$current\""
  if [[ -v ALTERNATE_PASSWORD ]]; then
    login+=" alternate_user_admin=\"$(password ALTERNATE_PASSWORD auth.alternateSecretName)\""
  fi
  for set in "${sets[@]}"; do
    export "KAFKA_LISTENER_NAME_INTERNAL${set#1}_PLAIN_SASL_JAAS_CONFIG=$login;"
    export "KAFKA_LISTENER_NAME_CONTROLLER${set#1}_PLAIN_SASL_JAAS_CONFIG=$login;"
  done
fi

if [[ -d /etc/vltava-tls ]]; then
  update_key_store
  while sleep 5 && kill -0 $$ 2>/dev/null; do update_key_store || true; done >/dev/null 2>&1 &
fi

KAFKA_NODE_ID=$((FIRST_NODE_ID + ordinal)) KAFKA_PROCESS_ROLES=$(join "${roles[@]}")
KAFKA_LISTENERS=$(join "${bound[@]}") KAFKA_ADVERTISED_LISTENERS=$(join "${advertised[@]}")
export KAFKA_NODE_ID KAFKA_PROCESS_ROLES KAFKA_LISTENERS KAFKA_ADVERTISED_LISTENERS
if [[ -v RESTORE_URL && ! -e /var/lib/kafka/data/log/meta.properties ]]; then
  vltava restore "$RESTORE_URL" -c /etc/vltava/server.properties --from-env --cluster-id="$CLUSTER_ID" \
    ${ACCEPT_LOSS:+--accept-loss} >&2
fi
# Kerberos records tickets in a replay cache, by default in /var/tmp. The root file system may be read-only.
if [[ ! -w /var/tmp ]]; then export KRB5RCACHEDIR=${KRB5RCACHEDIR:-/dev/shm}; fi
exec vltava serve /etc/vltava/server.properties --from-env "$@"
