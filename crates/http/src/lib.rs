//! The HTTP server of all services: TLS, authentication, limits and errors.
