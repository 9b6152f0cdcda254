//! Gives a query the masks of the Records pages. They apply before SQL, whose conditions would reveal a hidden value.

use futures_util::future::LocalBoxFuture;
use tokio::runtime::Handle;
use vltava_client::{Admin, ConsumerRecord};

use super::decode::{Decoding, Registry};
use super::mask_scope::{self, Masker, Scope};
use super::reader::Masks;
use crate::connect::RecordMasker;
use crate::frame::{Context, Error};

/// Returns a function that creates the masks for each topic that the query reads. A mask replaces parts of a record.
/// These hide Connect's secrets, and the fields that the masking rules name for this user.
pub(crate) async fn query_masks(context: &Context, admin: &Admin) -> Result<topic_sql::Masks, Error> {
    // A dead letter queue has records from other topics, whose rules must apply there too. `learn` reads the
    // connectors' configurations to find these queues, and must run before `Scope::of`.
    mask_scope::learn(context).await;
    // The scope selects the rules for a user and a topic, and is `None` if no rule applies to the user. The topic is
    // not known yet, so `for_topic` sets it below.
    let scope = Scope::of(context, "");
    let secrets = RecordMasker::new(context);
    // Records are decoded before their fields are masked. This is `None` if no Schema Registry is configured.
    let registry = context.registry()?.map(|client| Registry { client, runtime: Handle::current() });
    let admin = admin.clone();

    Ok(Box::new(move |topic| {
        // The default decodes keys and values with the registry where they have its wire format.
        let decoding = || Decoding::new(registry.clone(), Default::default());
        let fields = scope.clone().map(|scope| Masker::new(scope.for_topic(topic), admin.clone(), decoding()));
        Box::new(Masks { secrets: secrets.clone(), fields })
    }))
}

impl topic_sql::Mask for Masks {
    /// Returns whether the record was changed.
    fn apply<'a>(&'a mut self, record: &'a mut ConsumerRecord) -> LocalBoxFuture<'a, bool> {
        Box::pin(Masks::apply(self, record))
    }

    fn decoding_errors(&self) -> Vec<&formats::Error> {
        self.fields.iter().flat_map(|masker| masker.decoding.errors()).collect()
    }

    fn text(&self) -> &'static str {
        config::secrets::MASK
    }
}
