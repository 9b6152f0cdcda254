//! A plain client: one connection, requests in the version that the test names.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use wire::{Request, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::{Socket, connect, in_time};

/// Why a request failed.
#[derive(Debug)]
pub enum ClientError {
    /// The broker closed the connection.
    Closed,
    /// The response cannot be decoded.
    Answer(String),
}

/// One connection to a broker.
pub struct Client {
    stream: Socket,
    next: i32,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("next", &self.next).finish_non_exhaustive()
    }
}

impl Client {
    /// Connects.
    pub async fn connect(address: SocketAddr) -> Client {
        Client { stream: connect(address).await.expect("the broker listens"), next: 0 }
    }

    /// Connects. Returns `None` if the connection fails.
    pub async fn try_connect(address: SocketAddr) -> Option<Client> {
        Some(Client { stream: connect(address).await.ok()?, next: 0 })
    }

    /// Connects with TLS. The broker must present a certificate for `localhost`.
    pub async fn connect_tls(address: SocketAddr, config: Arc<ClientConfig>) -> io::Result<Client> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from("localhost").expect("a name");
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        Ok(Client { stream: Box::new(stream), next: 0 })
    }

    /// Connects and authenticates by PLAIN.
    pub async fn login(address: SocketAddr, user: &str) -> Client {
        Client::connect(address).await.authenticated(user).await
    }

    /// Authenticates by PLAIN.
    pub async fn authenticated(self, user: &str) -> Client {
        let mut client = self;
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        assert_eq!(client.ask(1, &handshake).await.error_code, 0);
        let auth_bytes = security::sasl::plain_token(user, &format!("{user}-secret")).into();
        let answer = client.ask(2, &SaslAuthenticateRequest { auth_bytes, ..SaslAuthenticateRequest::default() }).await;
        assert_eq!(answer.error_code, 0, "{answer:?}");
        client
    }

    /// Sends a request and waits for its response.
    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        match self.try_ask(version, request).await {
            Ok(response) => response,
            Err(error) => panic!("{} version {version}: {error:?}", R::NAME),
        }
    }

    /// The same, where the broker may close the connection instead.
    pub async fn try_ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, ClientError> {
        let correlation = self.send(version, request).await;
        self.receive::<R>(version, correlation).await
    }

    /// Sends a request without waiting, and returns its correlation id.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        self.next += 1;
        let encoded = wire::frame::request_frame(self.next, Some("testkit"), version, request);
        let frame = encoded.and_then(wire::Encoded::into_bytes).expect("the test's request fits the version");
        self.send_raw(&frame).await;
        self.next
    }

    /// Receives the next response, which must belong to this request.
    pub async fn receive<R: Request>(&mut self, version: i16, correlation: i32) -> Result<R::Response, ClientError> {
        let frame = self.receive_raw().await.ok_or(ClientError::Closed)?;
        let decoded = wire::frame::decode_response::<R::Response>(frame, R::API, version);
        let (got, response) = decoded.map_err(|error| ClientError::Answer(error.to_string()))?;
        assert_eq!(got, correlation, "answers come in the order of their requests");
        Ok(response)
    }

    /// Sends bytes as they are.
    pub async fn send_raw(&mut self, bytes: &[u8]) {
        // If the broker has closed the connection, the next read reports it.
        let _ = self.stream.write_all(bytes).await;
    }

    /// Receives a frame; `None` when the connection is closed.
    pub async fn receive_raw(&mut self) -> Option<Bytes> {
        let length = in_time("a response or the end of the connection", self.stream.read_i32()).await.ok()?;
        let mut frame = BytesMut::zeroed(usize::try_from(length).ok()?);
        self.stream.read_exact(&mut frame).await.ok()?;
        Some(frame.freeze())
    }
}
