//! Forwards a command to the writer, the one registry that may write to the schemas topic. It goes with the caller's
//! credentials or, for a certificate, its name. The writer authorizes it again.

use std::time::Duration;

use http_server::access::Origin;
use http_server::{Caller, HttpError};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::Value;

use super::{Instance, Store};
use crate::decide::Command;
use crate::error::{Code, Result};
use crate::records::to_json;

/// The path that takes forwarded commands. The writer's instance id follows it.
pub(crate) const FORWARD_PATH: [&str; 2] = ["vltava", "writer"];
/// If the writer takes longer, this registry takes over as the writer.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// A response has one schema, or the version numbers of one subject.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

impl Store {
    /// The inner result is the writer's verdict on the command. The outer error means that there is none.
    /// `origin` identifies the original caller, for the writer's authorization and its record of the change.
    pub(super) async fn forward(
        &self,
        writer: &Instance,
        caller: &Caller,
        origin: &Origin,
        command: &Command,
    ) -> Result<Result<Value>> {
        let failed = |cause: &dyn std::fmt::Display| {
            Code::ForwardingFailed.with(format!("cannot forward the write to {}: {cause}", writer.url))
        };
        // `peers` is the HTTP client for other registries, which is built at its first use.
        let client = match self.peers.get() {
            Some(client) => client,
            None => {
                let client = self.config.http.peer_client().map_err(|error| failed(&error))?;
                self.peers.get_or_init(|| client)
            }
        };

        // With the instance id in the path, another process at the writer's URL does not take the write.
        let request = client.post(format!("{}/{}/{}", writer.url, FORWARD_PATH.join("/"), writer.id));
        let request = request.headers(origin.headers());
        let mut request =
            request.timeout(FORWARD_TIMEOUT).header(CONTENT_TYPE, "application/json").body(to_json(command));
        if let Some(authorization) = caller.authorization() {
            request = request.header(AUTHORIZATION, authorization);
        }

        let mut response = request.send().await.map_err(|error| failed(&http_client::Error::from(error)))?;
        let bytes = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(|error| failed(&error))?;
        // A body that is not JSON becomes null, and ends in the last error below.
        let mut body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if let Some(result) = body.get_mut("result").filter(|_| response.status().is_success()) {
            return Ok(Ok(result.take()));
        }

        // Only the codes 404xx to 499xx, such as an unknown subject or an incompatible schema, are verdicts. A 5xxxx is
        // a failure of the writer. A 401 or 403 is no verdict either: the writer may reject a caller that this registry
        // has authorized, for example because it sees another address.
        let code = body["error_code"].as_u64().unwrap_or(0);
        let message = body["message"].as_str().unwrap_or_default();
        match code {
            40400..50000 => Ok(Err(HttpError::new(code as u32, message))),
            _ => Err(failed(&format!("HTTP {} {message}", response.status()))),
        }
    }
}
