#!/bin/bash
# Reads a label of this pod's Kubernetes node, and leaves its value in a file for start.sh.
set -euo pipefail
: "${NODE_NAME:?}" "${NODE_LABEL:?}" "${KUBERNETES_SERVICE_HOST:?}" "${KUBERNETES_SERVICE_PORT:?}"

host=$KUBERNETES_SERVICE_HOST
if [[ $host == *:* ]]; then host="[$host]"; fi
node=$(echo "Authorization: Bearer $(</etc/vltava-api/token)" |
  curl --silent --show-error --fail --max-time 20 --cacert /etc/vltava-api/ca.crt --header @- \
    "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/nodes/$NODE_NAME")

pattern="\"${NODE_LABEL//./\\.}\": *\"([^\"]+)\""
if [[ ! $node =~ $pattern ]]; then
  echo "the Kubernetes node $NODE_NAME has no label $NODE_LABEL: add it, or correct rack.nodeLabel" >&2
  exit 1
fi
echo "${BASH_REMATCH[1]}" >/run/vltava/rack
