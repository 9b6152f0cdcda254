#!/bin/bash
# Starts the Connect worker or the registry of this pod. The argument is `connect`, `apache-connect` or `registry`.
set -euo pipefail
: "${POD_IP:?}" "${PROPERTIES:?}"
# shellcheck source=/dev/null
source /etc/vltava/client.sh
umask 077

host_key=host.name prefixes=(kafkastore.)
if [[ $1 == *connect ]]; then host_key=rest.advertised.host.name prefixes=("" producer. consumer. admin.); fi
host=$POD_IP
if [[ -n ${POD_DOMAIN:-} ]]; then host=${POD_IP//[.:]/-}.$POD_DOMAIN; fi
{
  echo "${prefixes[0]}bootstrap.servers=${BOOTSTRAP_SERVERS:?}"
  echo "$host_key=$host"
  for prefix in "${prefixes[@]}"; do sed "s/^/$prefix/" /run/vltava/client.properties; done
  echo "$PROPERTIES"
} >/run/vltava/service.properties
if [[ $1 == apache-connect ]]; then
  # shellcheck source=/dev/null
  source /etc/vltava/apache-connect.sh
elif [[ -d /etc/vltava-https ]]; then
  (cat /etc/vltava-https/tls.key && echo && cat /etc/vltava-https/tls.crt) >/run/vltava/https.pem
fi

# A connector's config provider could read these copies of the password.
rm /run/vltava/client.properties
unset SASL_PASSWORD
if [[ $1 == apache-connect ]]; then exec /opt/kafka/bin/connect-distributed.sh /run/vltava/service.properties; fi
# The root file system is read-only.
export TMPDIR=${TMPDIR:-/run/vltava}
exec vltava "$1" serve /run/vltava/service.properties
