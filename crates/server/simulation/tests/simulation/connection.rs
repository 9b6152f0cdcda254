//! A scripted client's connection. Frames can be delayed, lost with their connection, or arrive after the client has
//! given up and retried elsewhere.

use std::time::Duration;

use runtime::Random;
use types::NodeId;
use wire::{Encoded, Request, frame};

use super::network::{BROKER_PORT, CLIENT_HOST, End, Network};

/// How long a client waits for a response before it considers the connection dead.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The connection is closed or the response timed out. The request may have taken effect, or may still do so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Broken;

/// A client's end of a connection.
pub(super) struct Connection {
    network: Network,
    client_id: String,
    random: Random,
    end: End,
    correlation: i32,
    /// From this correlation id on, no response arrives.
    cut: Option<i32>,
    /// The client's further frames are lost too.
    is_deaf: bool,
}

impl Connection {
    /// Connects, if the broker serves. `random` decides the connection's faults.
    pub(super) fn open(network: &Network, broker: NodeId, client_id: &str, random: Random) -> Option<Connection> {
        Connection::open_port(network, (broker, BROKER_PORT), client_id, random)
    }

    /// The same on another listener.
    pub(super) fn open_port(
        network: &Network,
        to: (NodeId, u16),
        client_id: &str,
        random: Random,
    ) -> Option<Connection> {
        let (end, client_id) = (network.connect(CLIENT_HOST, to)?, client_id.to_owned());
        Some(Connection { network: network.clone(), client_id, random, end, correlation: 0, cut: None, is_deaf: false })
    }

    /// Sends a request and returns its correlation id.
    pub(super) fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        self.correlation += 1;
        let encoded = frame::request_frame(self.correlation, Some(&self.client_id), version, request);
        let frame = encoded.and_then(Encoded::into_bytes).expect("requests of scripted clients can be encoded");
        let below = |limit: u64| self.random.next_u64() % limit;
        let mut delay_ms = if below(20) == 0 { below(200) } else { below(3) };
        if self.cut.is_none() && below(1000) < self.network.breaks() {
            let history = self.network.history();
            history.lock().fault();
            self.cut = Some(self.correlation);
            match below(3) {
                0 => self.is_deaf = true,
                // The request is delayed in a buffer and arrives after the client has given up.
                1 => {
                    delay_ms = 1_000 + below(25_000);
                    history.lock().sometimes("a request came when its client had given up");
                }
                _ => {}
            }
        }
        if !self.is_deaf {
            self.end.outbound.send_after(Duration::from_millis(delay_ms), frame);
        }
        self.correlation
    }

    /// The next response, which must have this correlation id.
    pub(super) async fn receive<R: Request>(&mut self, number: i32, version: i16) -> Result<R::Response, Broken> {
        if self.cut.is_some_and(|first| first <= number) {
            // Most clients notice at once, and some only after the timeout.
            let ms = if self.random.next_u64().is_multiple_of(4) { REQUEST_TIMEOUT.as_millis() as u64 } else { 5 };
            tasks::sleep(Duration::from_millis(ms)).await;
            return Err(Broken);
        }
        let answer = tokio::select! {
            biased;
            answer = self.end.inbound.recv() => answer.ok_or(Broken)?,
            () = tasks::sleep(REQUEST_TIMEOUT) => return Err(Broken),
        };
        let (correlation, response) =
            frame::decode_response(answer, wire::Api::of::<R>(), version).expect("an answer that can be read");
        assert_eq!(correlation, number, "answers come in the order of the requests");
        Ok(response)
    }

    /// Sends a request and waits for its response.
    pub(super) async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, Broken> {
        let number = self.send(version, request);
        self.receive::<R>(number, version).await
    }
}
