//! A scripted HTTP server on loopback, which also serves as a proxy.

use std::sync::{Arc, Mutex};

use testkit::Authority;
use tls::{Choice, ClientAuth, ServerTls, server_config, store};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

type Script = dyn Fn(&str) -> String + Send + Sync;

/// A server that runs until its test ends.
#[derive(Clone)]
pub struct Mock {
    pub port: u16,
    scheme: &'static str,
    script: Arc<Script>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// `script` turns the head of a request, in lower case, into the response. With `authority` the server speaks https.
    pub async fn start(authority: Option<&Authority>, script: impl Fn(&str) -> String + Send + Sync + 'static) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let scheme = if authority.is_some() { "https" } else { "http" };
        let mock = Mock { port, scheme, script: Arc::new(script), requests: Arc::default() };
        tokio::spawn(mock.clone().accept(listener, authority.map(acceptor)));
        mock
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}://localhost:{}{path}", self.scheme, self.port)
    }

    /// The heads of the requests so far. One that came with a client certificate ends in `client certificate`.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }

    async fn accept(self, listener: TcpListener, tls: Option<TlsAcceptor>) {
        while let Ok((stream, _)) = listener.accept().await {
            let (mock, tls) = (self.clone(), tls.clone());
            tokio::spawn(async move {
                let Some(tls) = tls else { return mock.serve(stream, false).await };
                let stream = tls.accept(stream).await?;
                let has_certificate = stream.get_ref().1.peer_certificates().is_some();
                mock.serve(stream, has_certificate).await
            });
        }
    }

    async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        has_certificate: bool,
    ) -> std::io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(char::from(stream.read_u8().await?.to_ascii_lowercase()));
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
        head += if has_certificate { "client certificate" } else { "" };
        self.requests.lock().expect("no panic").push(head.clone());
        stream.write_all((self.script)(&head).as_bytes()).await?;
        if let Some(port) = head.strip_prefix("connect localhost:").and_then(|rest| rest.split(' ').next()) {
            let mut target = TcpStream::connect(format!("127.0.0.1:{port}")).await?;
            tokio::io::copy_bidirectional(&mut stream, &mut target).await?;
        }
        stream.shutdown().await
    }
}

fn acceptor(authority: &Authority) -> TlsAcceptor {
    let (key, chain) = authority.issue("localhost");
    let identity = store::identity_of_pem(key.as_bytes(), chain.as_bytes(), None).expect("a key pair");
    let roots = store::roots_of_pem(authority.certificate().as_bytes()).expect("a certificate");
    let tls = ServerTls { identity, roots, client_auth: ClientAuth::Requested, choice: Choice::all() };
    server_config(tls).expect("valid settings").into()
}

pub fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

pub fn redirect(status: u16, location: &str) -> String {
    format!("HTTP/1.1 {status} x\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
}
