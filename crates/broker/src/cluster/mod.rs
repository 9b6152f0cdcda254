//! The cluster as this node sees it: the published image, and the way to the controller.
//!
//! ```text
//!  ask(command) ──▶ driver thread: decide ─▶ append ─▶ sync ─▶ commit ─▶ publish ─▶ answer
//!                                                                   │
//!  image() ◀──────────────── the published image ◀──────────────────┘
//! ```
//!
//! The driver owns the metadata log, the quorum's machine and the controller's ledger. It takes everything that has queued up,
//! writes it with one sync, and answers when it is committed and this node has acted on it: a topic that was created is
//! usable when its creator hears of it.

mod auto_create;
pub(crate) mod checkpoint;
#[cfg(test)]
mod crash_tests;
mod driver;
mod log;
mod publish;
mod rules;
mod status;

pub(crate) use auto_create::AutoCreate;
pub(crate) use driver::{Driver, DriverParts, prepare};
pub(crate) use log::{damaged, inspect};
pub(crate) use publish::Publisher;
pub(crate) use rules::KeyTable;

use std::sync::Arc;
use std::sync::atomic::{AtomicI16, AtomicI64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::Duration;

use arc_swap::ArcSwap;
use metadata::features::KRAFT_VERSION;
use metadata::image::FeatureRange;
use metadata::{Answer, ClusterImage, Command};
use observe::Seldom;
use runtime::{Clock, Permit};
use tokio::sync::oneshot;
use types::{ErrorCode, Offset, Str};

use status::Status;

/// Questions that may wait for the controller; more are refused with a code that clients retry.
const QUEUE: usize = 10_000;

/// Something for the driver.
#[derive(Debug)]
pub(crate) enum Message {
    /// A question to the controller, when it was asked, and the right to its memory where a client has asked it.
    Command(Box<Command>, Duration, Option<Arc<Permit>>, oneshot::Sender<Answer>),
    /// A question to the quorum, and the listener it came through.
    Quorum(Str, Box<quorum::message::Request>, oneshot::Sender<Result<quorum::message::Response, ErrorCode>>),
    /// Nothing more will come.
    Stop,
}

/// What the driver publishes.
#[derive(Debug)]
pub(crate) struct Published {
    image: ArcSwap<ClusterImage>,
    offset: AtomicI64,
    kraft_version: AtomicI16,
    broker_epoch: AtomicI64,
    status: Status,
}

/// The way to the controller, and what it has published.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    published: Arc<Published>,
    sender: SyncSender<Message>,
    supported: Arc<[FeatureRange]>,
    clock: Clock,
}

impl Cluster {
    /// The cluster as it was last published.
    pub(crate) fn image(&self) -> arc_swap::Guard<Arc<ClusterImage>> {
        self.published.image.load()
    }

    /// The offset up to which the metadata log is published.
    pub(crate) fn published_offset(&self) -> Offset {
        self.published.offset.load(Ordering::Acquire)
    }

    /// How the driver fares.
    pub(crate) fn status(&self) -> &Status {
        &self.published.status
    }

    /// The finalised level of `kraft.version`: from 1 on the voters stand in the metadata log.
    pub(crate) fn kraft_version(&self) -> i16 {
        self.published.kraft_version.load(Ordering::Acquire)
    }

    /// The finalised levels of features. That of `kraft.version` is the quorum's; the others stand in the image.
    pub(crate) fn finalized_features(&self) -> Vec<(Str, i16)> {
        let image = self.image();
        let quorum = (Str::from_static(KRAFT_VERSION), self.kraft_version());
        let others = image.features().iter().map(|(name, &level)| (name.clone(), level));
        others.chain([quorum]).filter(|(_, level)| *level > 0).collect()
    }

    /// The features that this node can work with.
    pub(crate) fn supported_features(&self) -> impl Iterator<Item = &FeatureRange> {
        self.supported.iter()
    }

    /// The session of this broker, −1 before it is registered.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.published.broker_epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_broker_epoch(&self, epoch: i64) {
        self.published.broker_epoch.store(epoch, Ordering::Release);
    }

    /// Asks the controller; the answer comes when what it says is committed and published.
    pub(crate) async fn ask(&self, command: Command) -> Result<Answer, ErrorCode> {
        self.ask_holding(command, None).await
    }

    /// The same; the memory is held until the controller has decided, even if nobody waits for that any more.
    pub(crate) async fn ask_holding(&self, command: Command, memory: Option<Arc<Permit>>) -> Result<Answer, ErrorCode> {
        let (sender, answer) = oneshot::channel();
        let is_heartbeat = matches!(command, Command::BrokerHeartbeat(_));
        let sent = self.send(Message::Command(Box::new(command), self.clock.monotonic(), memory, sender));
        if is_heartbeat && sent == Err(ErrorCode::RequestTimedOut) {
            self.published.status.lost_heartbeats.add(1);
        }
        sent?;
        answer.await.map_err(|_| ErrorCode::BrokerNotAvailable)
    }

    /// Asks the metadata quorum.
    pub(crate) async fn ask_quorum(
        &self,
        listener: &str,
        request: quorum::message::Request,
    ) -> Result<quorum::message::Response, ErrorCode> {
        let (sender, answer) = oneshot::channel();
        self.send(Message::Quorum(listener.into(), Box::new(request), sender))?;
        answer.await.unwrap_or(Err(ErrorCode::BrokerNotAvailable))
    }

    /// Creates a topic that somebody needs. A topic that somebody else creates at the same time is as good.
    pub(crate) async fn auto_create(&self, wanted: AutoCreate) -> ErrorCode {
        match self.ask(wanted.into_command()).await {
            Ok(Answer::CreateTopics(results)) => match results.into_iter().next().map(|result| result.result) {
                Some(Ok(_)) => ErrorCode::None,
                Some(Err(refusal)) if refusal.code == ErrorCode::TopicAlreadyExists => ErrorCode::None,
                Some(Err(refusal)) => {
                    // The answer that the client gets has no place for the reason.
                    static LINE: Seldom = Seldom::new();
                    if refusal.code == ErrorCode::PolicyViolation {
                        LINE.say(self.clock.monotonic(), |left_out| {
                            tracing::info!(reason = %refusal.message, left_out, "a topic is not created on demand");
                        });
                    }
                    refusal.code
                }
                None => ErrorCode::UnknownServerError,
            },
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        }
    }

    /// Ends the driver when everything that was asked before is done.
    pub(crate) fn stop(&self) {
        // A full queue is drained by the driver; an error means that it has ended.
        let _ = self.sender.send(Message::Stop);
    }

    fn send(&self, message: Message) -> Result<(), ErrorCode> {
        self.sender.try_send(message).map_err(|error| match error {
            TrySendError::Full(_) => {
                self.published.status.refused.add(1);
                ErrorCode::RequestTimedOut
            }
            TrySendError::Disconnected(_) => ErrorCode::BrokerNotAvailable,
        })
    }
}
