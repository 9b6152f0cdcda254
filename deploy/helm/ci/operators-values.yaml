# More brokers than controllers, with the resources of cert-manager, Prometheus and a cloud's load balancers.
brokers: {count: 4}
tls:
  enabled: true
  certManager: {issuerName: private-ca}
external:
  enabled: true
  type: LoadBalancer
  allowUnauthenticated: true
  hosts: [a.example.com, b.example.com, c.example.com, 192.0.2.4]
serviceMonitor: {enabled: true, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
