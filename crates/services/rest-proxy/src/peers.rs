//! How proxies find each other, and forward requests for instances and jobs.
//!
//! A proxy is a member of a classic group while it has an instance or a queue. Its client id holds its URL, because a
//! coordinator reports client ids during a rebalance too. Anyone with Read on that group can join it, so URLs and
//! forwarded requests are signed with `peer.secret`. A consumer needs its caller's newest credentials, so a forwarded
//! request has them, encrypted with a key that is derived from that secret.
//!
//! An instance is a consumer of API v2, and a job is a locked record of a queue. `Acting` says whose credentials reach
//! the brokers: the proxy's on an open proxy, the caller's own, or the proxy's for a caller with a certificate.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use aws_lc_rs::{aead, hmac};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_server::{Caller, Credentials, Listener, Principal};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use runtime::{Clock, Random};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use vltava_client::{ClassicMember, CoordinatorLink, MemberError};

use crate::callers::{Acting, Who};
use crate::config::ProxyConfig;
use crate::error::{Code, Error, Result};
use crate::shared::Shared;

pub(crate) const FORWARDED: &str = "vltava-forwarded";
const PROTOCOL: &str = "vltava-proxy";
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long the first instance or queue waits until other proxies can find this one.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a signed request is valid. It also covers the difference between the machines' clocks.
const SIGNATURE_LIFETIME_MS: u64 = 300_000;
/// A forwarded request names its `Acting` by the index in this list.
const ACTING: [Acting; 3] = [Acting::Open, Acting::Own, Acting::Delegated];

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    url: Arc<str>,
}

impl Peer {
    /// The URL of a route at this peer. The URL parser takes a backslash for a slash and resolves `..`. Either would
    /// let a caller's names choose another route of the peer.
    fn url_of(&self, path_and_query: &str) -> Result<reqwest::Url> {
        let path = path_and_query.split('?').next().unwrap_or_default();
        if path.split('/').any(|segment| matches!(&*percent_decode_str(segment).decode_utf8_lossy(), "." | "..")) {
            return Err(Code::BadRequest.with("a name in the path cannot be `.` or `..`"));
        }
        let text = format!("{}{}", self.url, path_and_query.replace('\\', "%5C"));
        reqwest::Url::parse(&text).map_err(|error| Code::BadRequest.with(error))
    }
}

pub(crate) struct Peers {
    /// Identifies this process.
    pub(crate) id: u64,
    url: String,
    /// `None` disables forwarding.
    key: Option<hmac::Key>,
    client: OnceLock<Result<reqwest::Client>>,
    membership: Mutex<Weak<Membership>>,
    /// The members that the coordinator reported last.
    known: Mutex<HashMap<u64, Peer>>,
}

/// The proxy leaves its group when the last clone is dropped.
pub(crate) struct Membership {
    /// Set when the first wait for the coordinator to list this proxy has ended.
    visible: OnceCell<()>,
    _leaves: DropGuard,
}

impl Peers {
    pub(crate) fn new(url: String, config: &ProxyConfig) -> Peers {
        // A proxy without authentication has no identities to protect, so without a secret it signs with an empty key.
        let open = || (!config.requires_authentication()).then(|| hmac::Key::new(hmac::HMAC_SHA256, b""));
        Peers {
            id: Random::system().next_u64(),
            url,
            key: config.peer_secret.clone().or_else(open).filter(|_| !config.peer_group.is_empty()),
            client: OnceLock::new(),
            membership: Mutex::default(),
            known: Mutex::default(),
        }
    }

    pub(crate) fn known(&self, id: u64) -> Option<Peer> {
        self.known.lock().get(&id).cloned()
    }

    /// Appends a signature of `context` and `text` to `text`.
    /// The context is not sent, and makes the signature useless for another purpose. `None` if forwarding is disabled.
    fn sign(&self, context: &str, text: &str) -> Option<String> {
        let tag = hmac::sign(self.key.as_ref()?, format!("{context}\n{text}").as_bytes());
        Some(format!("{text} {}", URL_SAFE_NO_PAD.encode(tag)))
    }

    /// Returns the text of a result of `sign`, or `None` if its signature is wrong for this context.
    fn verify<'a>(&self, context: &str, signed: &'a str) -> Option<&'a str> {
        let (text, tag) = signed.rsplit_once(' ')?;
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        hmac::verify(self.key.as_ref()?, format!("{context}\n{text}").as_bytes(), &tag).ok().map(|()| text)
    }

    /// The cipher for callers' credentials. Its key is the HMAC of a fixed label, so it differs from the signing key.
    fn cipher(&self) -> Option<aead::LessSafeKey> {
        let key = hmac::sign(self.key.as_ref()?, b"credentials");
        aead::UnboundKey::new(&aead::AES_256_GCM, key.as_ref()).ok().map(aead::LessSafeKey::new)
    }

    /// Encrypts an `Authorization` header.
    /// The result is the base64 of a random nonce and the ciphertext.
    fn seal(&self, authorization: &HeaderValue) -> Option<String> {
        let nonce = runtime::random_bytes::<{ aead::NONCE_LEN }>();
        let mut sealed = authorization.as_bytes().to_vec();
        self.cipher()?
            .seal_in_place_append_tag(aead::Nonce::assume_unique_for_key(nonce), aead::Aad::empty(), &mut sealed)
            .ok()?;
        Some(URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()))
    }

    /// Reverses `seal`. `None` if the text was not encrypted with this secret.
    fn unseal(&self, text: &str) -> Option<HeaderValue> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<{ aead::NONCE_LEN }>()?;
        let plain =
            self.cipher()?.open_in_place(aead::Nonce::assume_unique_for_key(*nonce), aead::Aad::empty(), sealed);
        let mut authorization = HeaderValue::from_bytes(plain.ok()?).ok()?;
        authorization.set_sensitive(true);
        Some(authorization)
    }

    /// Reads a group member's client id, which is `ID URL SIGNATURE`. `None` if it is not that of a trusted proxy.
    fn parse_member(&self, client_id: &str) -> Option<Peer> {
        let (id, url) = self.verify("member", client_id)?.split_once(' ')?;
        // These characters would make part of the host a path, a query or a user name.
        let listener =
            Listener::parse(url).ok().filter(|listener| !listener.host.contains(['/', '?', '#', '@', '\\']))?;
        Some(Peer { id: u64::from_str_radix(id, 16).ok()?, url: listener.url().into() })
    }
}

impl Shared {
    /// Joins the group, and waits until other proxies can find this one.
    /// The proxy stays in the group while a result is held. `None` if forwarding is disabled.
    pub(crate) async fn join_peers(self: &Arc<Self>) -> Option<Arc<Membership>> {
        let client_id = self.peers.sign("member", &format!("{:016x} {}", self.peers.id, self.peers.url))?;
        let membership = {
            let mut current = self.peers.membership.lock();
            current.upgrade().unwrap_or_else(|| {
                let leaving = self.stopping.child_token();
                self.spawn(stay_in_group(self.clone(), client_id, leaving.clone()));
                let membership = Arc::new(Membership { visible: OnceCell::new(), _leaves: leaving.drop_guard() });
                *current = Arc::downgrade(&membership);
                membership
            })
        };
        // A failed lookup ends this wait too.
        let seen = async {
            while self.members().await.is_ok_and(|members| !members.contains_key(&self.peers.id)) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        // A timeout is no error here, because the member's task raises a condition if the join fails.
        membership.visible.get_or_init(async || drop(timeout(JOIN_TIMEOUT, Box::pin(seen)).await)).await;
        Some(membership)
    }

    /// Fetches the proxies in the group, including this one, and stores them in `known`.
    async fn members(self: &Arc<Self>) -> Result<HashMap<u64, Peer>> {
        // `None` selects the clients with the proxy's own credentials.
        let described = self.clients(None)?.admin.describe_groups([self.config.peer_group.as_str()]).await;
        let members = match described.into_values().next().transpose().map_err(Error::from) {
            Ok(group) => group.map(|group| group.members).unwrap_or_default(),
            // The group does not exist until a proxy joins it.
            Err(error) if error.is(Code::NotFound) => Vec::new(),
            Err(error) => return Err(error),
        };
        let peers = members.iter().filter_map(|member| self.peers.parse_member(&member.client_id));
        let peers: HashMap<u64, Peer> = peers.map(|peer| (peer.id, peer)).collect();
        self.peers.known.lock().clone_from(&peers);
        Ok(peers)
    }

    /// The other proxies that have instances or queues. It fails only if a retry may help.
    pub(crate) async fn other_peers(self: &Arc<Self>) -> Result<Vec<Peer>> {
        if self.peers.key.is_none() {
            return Ok(Vec::new());
        }
        match Box::pin(self.members()).await {
            Ok(members) => Ok(members.into_values().filter(|peer| peer.id != self.peers.id).collect()),
            Err(error) if error.is(Code::Retriable) => Err(error),
            Err(error) => {
                // This raises the condition `proxy-failing`, and the proxy continues as if it were alone.
                self.monitor.failing("find other proxies", error.message);
                Ok(Vec::new())
            }
        }
    }

    /// A request to a peer in the name of a caller.
    pub(crate) fn request_to(
        &self,
        peer: &Peer,
        who: &Who,
        method: Method,
        path_and_query: &str,
    ) -> Result<reqwest::RequestBuilder> {
        let client =
            self.peers.client.get_or_init(|| self.config.http.peer_client().map_err(|error| Code::Failed.with(error)));
        let url = peer.url_of(path_and_query)?;
        // The header has the time, the `Acting`, the caller's address, principal and groups, and its encrypted
        // credentials.
        let acting = ACTING.iter().position(|acting| *acting == who.acting).unwrap_or_default();
        let principal = URL_SAFE_NO_PAD.encode(who.caller.principal().to_string());
        let groups = URL_SAFE_NO_PAD.encode(who.caller.principal().encode_groups());
        let sealed = who.authorization().and_then(|authorization| self.peers.seal(authorization)).unwrap_or_default();
        let claim =
            format!("{} {acting} {} {principal} {groups} {sealed}", Clock::system().now_ms(), who.caller.address());
        // The signature also covers the peer's id, the method and the path, so it is valid for no other target.
        let signed = self.peers.sign(&format!("{} {method} {}", peer.id, url.path()), &claim).unwrap_or_default();
        Ok(client.clone()?.request(method, url).header(FORWARDED, signed))
    }

    /// The caller in whose name a peer has sent a request.
    pub(crate) async fn forwarded_caller(&self, header: &HeaderValue, parts: &Parts) -> Result<Who> {
        let context = format!("{} {} {}", self.peers.id, parts.method, parts.uri.path());
        let parse = || {
            let mut fields = self.peers.verify(&context, header.to_str().ok()?)?.split(' ');
            let age = fields.next()?.parse::<i64>().ok()?.abs_diff(Clock::system().now_ms());
            let acting = *ACTING.get(fields.next()?.parse::<usize>().ok()?)?;
            let address = fields.next()?.parse().ok()?;
            let principal =
                Principal::parse(str::from_utf8(&URL_SAFE_NO_PAD.decode(fields.next()?).ok()?).ok()?).ok()?;
            let principal = principal.with_encoded_groups(&URL_SAFE_NO_PAD.decode(fields.next()?).ok()?)?;
            let authorization = fields.next().and_then(|sealed| self.peers.unseal(sealed));
            // An open proxy and one with authentication must not accept each other's callers.
            let fits = (acting != Acting::Open) == self.access.requires_authentication();
            (fits && age < SIGNATURE_LIFETIME_MS).then_some((acting, address, principal, authorization))
        };
        // A restarted proxy at the same URL has another id, and also ends here. The code 40403 tells the sender not to
        // use it again.
        let rejected = || Code::NoInstance.with("the forwarded request is not signed for this proxy");
        let (acting, address, principal, authorization) = parse().ok_or_else(rejected)?;
        // The peer has authenticated the caller. Like a certificate's, this principal only needs its permissions looked
        // up.
        let grant = self.access.authenticate(Credentials::Certificate(principal)).await?;
        Ok(Who::new(Caller::new(grant, address, authorization), acting))
    }
}

/// Keeps this proxy in the group until `leaving` is cancelled, and then leaves it.
/// That happens when the proxy has no instance or queue left, or stops. `client_id` has its signed id and URL.
async fn stay_in_group(shared: Arc<Shared>, client_id: String, leaving: CancellationToken) {
    let mut client = shared.config.client.clone();
    client.client_id = client_id;
    // This does not fail, because other clients have been created from the same settings.
    let Ok(link) = CoordinatorLink::new(client, shared.config.peer_group.as_str()) else { return };
    let member = link.classic_member(PROTOCOL, shared.config.consumer.session_timeout, REBALANCE_TIMEOUT);
    let staying = async {
        // The sum of the pauses since the last successful join.
        let mut failing_for = Duration::ZERO;
        loop {
            let pause = match one_generation(&member, &mut failing_for).await {
                // A rebalance or a lost membership only needs another join.
                Ok(()) | Err(MemberError::Rebalance | MemberError::Lost(_)) => continue,
                // Retriable errors raise no condition until they have lasted for a while.
                Err(MemberError::Retriable(_)) if failing_for < REBALANCE_TIMEOUT => RETRY_PAUSE,
                Err(error) => {
                    // This raises the condition `proxy-failing`, which reports the error to operators.
                    shared.monitor.failing("find other proxies", format_args!("{}: {error}", shared.config.peer_group));
                    HEARTBEAT_INTERVAL
                }
            };
            failing_for += pause;
            sleep(pause).await;
        }
    };
    leaving.run_until_cancelled(staying).await;
    // If this request fails, the session timeout removes the member.
    let _ = timeout(HEARTBEAT_INTERVAL, member.leave("the proxy is idle")).await;
}

/// Joins the group, and sends heartbeats until an error, such as a rebalance. A successful join resets `failing_for`.
async fn one_generation(member: &ClassicMember, failing_for: &mut Duration) -> Result<(), MemberError> {
    // The group only lists its members, so the metadata and the assignments are empty.
    let joined = member.join(vec![(PROTOCOL, Bytes::new())]).await?;
    member.sync(&joined, Vec::new()).await?;
    *failing_for = Duration::ZERO;
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        member.heartbeat().await?;
    }
}
