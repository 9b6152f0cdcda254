//! The pages of consumer and share groups: lag, members, rebalances, dead letters, offset reset and deletion.

pub(crate) mod behind;
mod dead_letters;
mod delete;
mod detail;
pub(crate) mod lag;
mod list;
mod markers;
mod reset;
mod selection;
mod summaries;
mod trend;

use activity::rebalances::Repeats;
use serde::Serialize;
use vltava_client::{AdminError, ErrorCode, GroupDescription, GroupKind, GroupState};

pub(crate) use self::list::show as list;
use crate::frame::{Context, Error, Route, url};

/// `check` is a POST that changes nothing, and `change` is a POST that the console's read-only mode rejects. Dead
/// letters are the records that a share group has given up on, and a redrive sends them back.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/groups", list::show),
        Route::get("/groups/{group}", detail::offsets),
        Route::get("/groups/{group}/members", detail::members),
        Route::get("/groups/{group}/rebalances", detail::rebalances),
        Route::get("/groups/{group}/acls", detail::acls),
        Route::get("/groups/{group}/dead-letters", dead_letters::show),
        Route::check("/groups/{group}/count-redrive", dead_letters::count),
        Route::change("/groups/{group}/redrive", dead_letters::submit),
        Route::get("/groups/{group}/reset", reset::preview),
        Route::change("/groups/{group}/reset", reset::apply),
        Route::get("/groups/{group}/delete", delete::show),
        Route::change("/groups/{group}/delete", delete::submit),
        Route::change("/groups/{group}/delete-offsets", delete::offsets),
    ]
}

pub(crate) fn link(id: &str) -> String {
    format!("groups/{}", url::segment(id))
}

/// A group id as the text of a link or a heading. Kafka allows the empty id.
pub(crate) fn label(id: &str) -> &str {
    if id.trim().is_empty() { "(blank id)" } else { id }
}

/// The CSS class of a group's state.
fn tone(state: &str) -> &'static str {
    match GroupState::parse(state) {
        Some(GroupState::Stable) => "ok",
        Some(GroupState::Empty | GroupState::Dead) => "",
        None if state.is_empty() => "",
        _ => "warn",
    }
}

/// Describes the group in the request's path.
async fn describe(context: &Context) -> Result<GroupDescription, Error> {
    let id = context.name("group");
    let described = context.admin().describe_groups([id]).await.remove(id);
    described.unwrap_or(Err(AdminError::Unanswered("describe_groups"))).map_err(|error| match error.code() {
        Some(ErrorCode::GroupIdNotFound) => Error::not_found(format!("The group {id} does not exist.")),
        _ => error.into(),
    })
}

/// The mark of a group that keeps rebalancing.
#[derive(Serialize)]
struct Rebalancing {
    cause: String,
    /// How often, and the likely cause with its remedy.
    text: String,
}

impl From<Repeats> for Rebalancing {
    fn from(repeats: Repeats) -> Rebalancing {
        Rebalancing { text: repeats.text(), cause: repeats.cause }
    }
}

/// What every page of one group shows at its top.
#[derive(Serialize)]
struct Head {
    id: String,
    kind: &'static str,
    protocol_type: String,
    state: String,
    assignor: String,
    coordinator: Option<i32>,
    epoch: Option<i32>,
    member_count: usize,
    keeps_rebalancing: Option<Rebalancing>,
    #[serde(skip)]
    link: String,
    #[serde(skip)]
    tab: &'static str,
}

impl Head {
    /// `tab` is the name of the tab that is shown as selected.
    fn new(group: &GroupDescription, tab: &'static str) -> Head {
        Head {
            id: group.group_id.clone(),
            kind: group.kind.name(),
            protocol_type: group.protocol_type.clone(),
            state: group.state.clone(),
            assignor: group.assignor.clone(),
            coordinator: group.coordinator,
            epoch: group.epoch,
            member_count: group.members.len(),
            keeps_rebalancing: None,
            link: link(&group.group_id),
            tab,
        }
    }

    /// With the mark of a group that keeps rebalancing.
    async fn marked(context: &Context, group: &GroupDescription, tab: &'static str) -> Head {
        let repeats = activity::rebalances::repeating(&context.admin(), &[group]).await.remove(&group.group_id);
        Head { keeps_rebalancing: repeats.map(Rebalancing::from), ..Head::new(group, tab) }
    }

    fn is_share(&self) -> bool {
        self.kind == GroupKind::Share.name()
    }

    fn label(&self) -> &str {
        label(&self.id)
    }

    fn tone(&self) -> &'static str {
        tone(&self.state)
    }

    fn link_to(&self, page: &str) -> String {
        format!("{}/{page}", self.link)
    }
}
