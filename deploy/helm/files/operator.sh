#!/bin/bash
# Starts the operator. The arguments go to `vltava operator`.
set -euo pipefail
# shellcheck source=/dev/null
source /etc/vltava/client.sh

# A line break at the end of a Secret's value is not part of the password.
if [[ -v CONNECT_PASSWORD ]]; then CONNECT_PASSWORD=${CONNECT_PASSWORD%$'\n'}; fi
exec vltava operator --bootstrap-server "${BOOTSTRAP_SERVERS:?}" --command-config /run/vltava/client.properties "$@"
