#!/bin/bash
# Prepares the pod of Apache's worker with the tools that its image lacks. Each argument is a plug-in: "NAME SHA256 URL".
set -euo pipefail

for plugin in "$@"; do
  read -r name digest url <<<"$plugin"
  folder=/plugins/$name
  mkdir -p "$folder"
  curl --fail --silent --show-error --location --retry 5 --output "$folder/download" "$url"
  found=$(sha256sum <"$folder/download")
  if [[ ${found%% *} != "$digest" ]]; then
    echo "the plug-in $name has the SHA-256 ${found%% *}, not $digest: check apacheConnect.plugins" >&2
    exit 1
  fi
  if [[ ${url%%\?*} == *.jar ]]; then
    mv "$folder/download" "$folder/$name.jar"
  else
    tar -xzf "$folder/download" -C "$folder" --no-same-owner
    rm "$folder/download"
  fi
done

if [[ -d /etc/vltava-https ]]; then
  umask 077
  openssl pkcs12 -export -inkey /etc/vltava-https/tls.key -in /etc/vltava-https/tls.crt -passout pass:changeit \
    -out /run/vltava/https.p12
fi
