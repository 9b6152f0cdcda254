//! Gives objects to another owner, without a change to the objects.

use super::{Boxed, Cluster};
use crate::{Claim, Kind, ObjectId, Presence, Problem};

impl Cluster {
    /// Makes `owner` the owner of these objects, whether or not they have one. An interrupted call can be repeated.
    ///
    /// With `accepts_topics`, the topics must exist, and their present ids are recorded. The owner's next run is then no
    /// adoption. Otherwise the recorded ids stay.
    pub fn transfer<'a>(
        &'a mut self,
        ids: &'a [ObjectId],
        owner: &'a str,
        accepts_topics: bool,
    ) -> Boxed<'a, Result<(), Problem>> {
        Box::pin(async move {
            let topics = ids.iter().filter(|id| accepts_topics && id.kind == Kind::Topic).map(|id| id.name.clone());
            let described = self.admin.describe_topics(topics.collect::<Vec<_>>()).await;
            self.refresh_owners().await?;

            let mut records = Vec::new();
            for id in ids {
                let old = self.claim_on(id);
                let mut claim = Claim { owner: owner.to_owned(), ..old.cloned().unwrap_or_default() };
                // Only the owner that has watched a deletion may act on it.
                if claim.is_orphaned() {
                    claim.presence = Presence::Orphaned;
                }
                match described.get(&id.name).filter(|_| id.kind == Kind::Topic) {
                    Some(Ok(topic)) => claim.identity = topic.id.to_string(),
                    Some(Err(error)) => return Err(self.problem(error).during(&id.to_string())),
                    None => {}
                }

                // The new claim has the old one's rank, and comes first. So the object is never without an owner.
                records.push(claim.record(id.kind.name(), &id.name, old.map(|it| it.since)));
                let others = self.owners.claims_on(id.kind.name(), &id.name).iter().filter(|it| it.owner != owner);
                records.extend(others.map(|it| it.tombstone(id.kind.name(), &id.name)));
            }
            self.write_owners(&records).await?;

            match ids.iter().find(|id| self.claim_on(id).is_none_or(|claim| claim.owner != owner)) {
                Some(id) => Err(Problem::new(format!("another run has just changed the owner of {id}; try again"))),
                None => Ok(()),
            }
        })
    }
}
