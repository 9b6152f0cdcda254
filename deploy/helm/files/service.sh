#!/bin/bash
# Starts the service of this pod. The argument is its name, such as `connect`, `apache-connect`, `registry` or `tables`.
set -euo pipefail
: "${POD_IP:?}" "${PROPERTIES:?}"
# shellcheck source=/dev/null
source /etc/vltava/client.sh
umask 077

# secret KEY VALUE prints a line of a properties file, unless the value is empty. Google's key has several lines.
secret() {
  if [[ -n $2 ]]; then printf '%s=%s' "$1" "${2%$'\n'}" | sed -z -e 's/\\/\\\\/g' -e 's/\n/\\n/g' && echo; fi
}

table_secrets() {
  secret store.access.key.id "${STORE_ACCESS_KEY_ID:-}"
  secret store.secret.access.key "${STORE_SECRET_ACCESS_KEY:-}"
  secret catalog.credential "${CATALOG_CREDENTIAL:-}"
  if [[ -n ${HAS_OWN_REGISTRY:-} ]]; then
    secret schema.registry.basic.auth.user.info "${SASL_PASSWORD:+${SASL_USER:?}:$SASL_PASSWORD}"
  fi
}

host_key=host.name prefixes=(kafkastore.)
if [[ $1 == tables ]]; then host_key="" prefixes=(""); fi
if [[ $1 == proxy ]]; then prefixes=(client.); fi
if [[ $1 == *connect ]]; then host_key=rest.advertised.host.name prefixes=("" producer. consumer. admin.); fi
host=$POD_IP
if [[ -n ${POD_DOMAIN:-} ]]; then host=${POD_IP//[.:]/-}.$POD_DOMAIN; fi
{
  echo "${prefixes[0]#client.}bootstrap.servers=${BOOTSTRAP_SERVERS:?}"
  if [[ -n $host_key ]]; then echo "$host_key=$host"; fi
  for prefix in "${prefixes[@]}"; do sed "s/^/$prefix/" /run/vltava/client.properties; done
  if [[ $1 == tables ]]; then table_secrets; fi
  if [[ $1 == proxy && -n ${SASL_PASSWORD:-} ]]; then
    # All pods of the proxy have its password, and no caller does.
    echo "peer.secret=$(printf 'peer.secret:%s' "$SASL_PASSWORD" | sha256sum | cut -c -64)"
  fi
  echo "$PROPERTIES"
} >/run/vltava/service.properties
if [[ $1 == apache-connect ]]; then
  # shellcheck source=/dev/null
  source /etc/vltava/apache-connect.sh
elif [[ -d /etc/vltava-https ]]; then
  # A key store is one PEM file, and the Secret has two. The service reloads the file when it changes.
  update_key_store() {
    local pem
    pem=$(cat /etc/vltava-https/tls.key && echo && cat /etc/vltava-https/tls.crt) || return
    (umask 077 && echo "$pem" >/run/vltava/https.pem.new) && mv /run/vltava/https.pem.new /run/vltava/https.pem
  }
  update_key_store
  # A subshell would keep the password in its environment.
  env -i PATH="$PATH" bash -c \
    "$(declare -f update_key_store); while sleep 5 && kill -0 $$; do update_key_store; done" >/dev/null 2>&1 &
fi

# A connector's config provider could read these copies of the password.
rm /run/vltava/client.properties
unset SASL_PASSWORD
if [[ $1 == apache-connect ]]; then exec /opt/kafka/bin/connect-distributed.sh /run/vltava/service.properties; fi
# The root file system is read-only.
export TMPDIR=${TMPDIR:-/run/vltava}
exec vltava "$1" serve /run/vltava/service.properties
