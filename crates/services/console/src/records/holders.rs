//! Who holds the *slots* of the searches: the permits that limit how many run at once. There are only two, and an
//! export can keep one for an hour. So a user who gets none learns whom to ask, and the log names the SQL statement or
//! the topic of long work.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use vltava_client::{Admin, AdminConfig};

use crate::frame::{Context, fmt};

/// Work that holds its slot for this long is logged.
const LONG: Duration = Duration::from_secs(5);
const MAX_LOGGED_BYTES: usize = 2_000;

struct Holder {
    /// `None` on a cluster without authentication.
    user: Option<String>,
    address: IpAddr,
    activity: &'static str,
    since: Instant,
}

#[derive(Default)]
struct Holders(Mutex<Vec<Weak<Holder>>>);

/// Lists its holder until it is dropped.
pub(super) struct Holding {
    _holder: Arc<Holder>,
    log_timer: JoinHandle<()>,
}

impl Holding {
    /// Lists the user as a holder. `activity` names the work for other users, and `subject` is its statement or its
    /// topic, which only the log gets.
    pub(super) fn start(context: &Context, activity: &'static str, subject: &str) -> Holding {
        let user = context.user().map(str::to_owned);
        let address = context.address();
        let holder = Arc::new(Holder { user: user.clone(), address, activity, since: Instant::now() });
        // `shared` returns the console's only value of this type, which all sessions see.
        let holders = context.shared::<Holders>();
        let mut holders = holders.0.lock();
        // The list has weak references, so a dropped holding leaves a dead entry until here.
        holders.retain(|holder| holder.strong_count() > 0);
        holders.push(Arc::downgrade(&holder));

        // The line is written while the work runs, because that is when an operator looks for it.
        let subject = subject[..subject.floor_char_boundary(MAX_LOGGED_BYTES)].to_owned();
        let log_timer = tokio::spawn(async move {
            tokio::time::sleep(LONG).await;
            let user = user.unwrap_or_default();
            tracing::info!(?user, client = %address, activity, ?subject, "a long query or search in the console");
        });
        Holding { _holder: holder, log_timer }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.log_timer.abort();
    }
}

/// The text that names the holders in the error for a user who gets no slot. It starts with a space, or is empty if
/// there are no holders. It has no statement and no topic, which the user may not be allowed to see.
pub(super) async fn sentence(context: &Context) -> String {
    let holders: Vec<Arc<Holder>> = context.shared::<Holders>().0.lock().iter().filter_map(Weak::upgrade).collect();
    if holders.is_empty() {
        return String::new();
    }
    // The permission takes a request to the cluster, so it is checked only if there is another user to name.
    let has_others = holders.iter().any(|holder| holder.user.as_deref() != context.user());
    let names_others = has_others && may_describe_cluster(context).await;

    let describe = |holder: &Arc<Holder>| {
        let who = match holder.user.as_deref() {
            None => format!("from {}", holder.address),
            user if user == context.user() => "by you".to_owned(),
            Some(user) if names_others => format!("by {user}"),
            Some(_) => "by another user".to_owned(),
        };
        let elapsed_ms = i64::try_from(holder.since.elapsed().as_millis()).unwrap_or(i64::MAX);
        format!("{} {who}, for {}", holder.activity, fmt::duration(elapsed_ms))
    };
    let listed: Vec<String> = holders.iter().map(describe).collect();
    format!(" Running now: {}. The node's log has the statements of long queries.", listed.join("; "))
}

/// As on the page Clients, only a user with Describe on the cluster learns who else uses it. DescribeQuorum needs
/// exactly that permission.
async fn may_describe_cluster(context: &Context) -> bool {
    // The session's clients would add a denial to the page's notice about missing information, so this has its own.
    let Ok(admin) = Admin::new(AdminConfig::new(context.client_config())) else { return false };
    admin.within(context.config().timeout).describe_quorum().await.is_ok()
}
