# One node, for development.
controllers: {count: 1}
brokers: {count: 1}
