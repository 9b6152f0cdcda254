# Apache's Connect worker with a plug-in, beside Vltava's, and the console for both.
console: {enabled: true}
connect: {enabled: true}
apacheConnect:
  enabled: true
  plugins:
    - name: example
      url: https://plugins.example.com/example.tar.gz
      sha256: 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  config:
    plugin.discovery: service_load
