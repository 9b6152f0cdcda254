//! What happens to every request: it is read, handled, and its answer is written; where that may take much memory, in turn with other such work.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;

use net::{Answer, Reply};
use observe::Seldom;
use replicas::memory::NAMED_BYTES;
use wire::{Api, DecodeError, Message, Reader};

use super::answer_bytes::answer_bytes;
use crate::node::Node;
use crate::request::Session;
use crate::request::{Context, Outcome};

/// So many things may one request name, all its lists together, and `NAMED_PER_PARTITION` for each partition that there is: a thing takes a few bytes
/// here, and many times as much in the work on it and in the answer. The largest request to create topics has as many.
const NAMED: usize = 500_000;
/// A request may speak of every partition, and name its replicas.
const NAMED_PER_PARTITION: usize = 8;

/// Handles a request here. No later request of its connection starts before it is complete.
pub(super) fn local<R, O, F>(
    context: Context,
    body: Reader,
    handler: impl FnOnce(Context, R) -> F + Send + 'static,
) -> Reply
where
    R: wire::Request + Send + 'static,
    O: Into<Outcome<R::Response>> + 'static,
    F: Future<Output = O> + Send + 'static,
{
    exclusive(context.session.clone(), pipelined(context, body, handler))
}

fn exclusive(session: Arc<Session>, reply: Reply) -> Reply {
    Box::pin(async move {
        let _postponed = session.postpone();
        reply.await
    })
}

/// Handles a request on the active controller.
pub(super) fn forwarded<R, O, F>(
    context: Context,
    body: Reader,
    handler: impl FnOnce(Context, R) -> F + Send + 'static,
) -> Reply
where
    R: wire::Request + Send + 'static,
    O: Into<Outcome<R::Response>> + 'static,
    F: Future<Output = O> + Send + 'static,
{
    forwarded_if(context, body, |_, _| true, handler)
}

/// The same for a request that passes a check which only the client's broker can make. The handler rejects the others.
pub(super) fn forwarded_if<R, O, F>(
    context: Context,
    body: Reader,
    is_admitted: fn(&Context, &R) -> bool,
    handler: impl FnOnce(Context, R) -> F + Send + 'static,
) -> Reply
where
    R: wire::Request + Send + 'static,
    O: Into<Outcome<R::Response>> + 'static,
    F: Future<Output = O> + Send + 'static,
{
    local(context, body, async move |mut context: Context, request: R| -> Outcome<R::Response> {
        if is_admitted(&context, &request)
            && let Some(response) = context.forward(&request).await
        {
            let throttle_time = tasks::millis(response.throttle_time_ms());
            return Outcome::Respond(response).and_pause(throttle_time);
        }
        handler(context, request).await.into()
    })
}

/// Reads a request and gives it to its handler. Later requests of the connection start while it waits.
pub(super) fn pipelined<R, O, F>(
    mut context: Context,
    body: Reader,
    handler: impl FnOnce(Context, R) -> F + Send + 'static,
) -> Reply
where
    R: wire::Request + Send + 'static,
    O: Into<Outcome<R::Response>> + 'static,
    F: Future<Output = O> + Send + 'static,
{
    let usual = context.node.memory.work.usual();
    match read::<R>(&mut context, body.clone(), usual.named().min(NAMED)) {
        Ok(request) if context.memory <= usual.bytes() => {
            return answer(context, request, handler);
        }
        Ok(_) | Err(DecodeError::TooManyElements(_)) => {}
        Err(error) => return Box::pin(ready(unreadable(&context, R::NAME, &error))),
    }
    let (node, session) = (context.node.clone(), context.session.clone());
    let most = NAMED + NAMED_PER_PARTITION * node.cluster.image().partition_count();
    let most = most.min(node.memory.work.large().named());
    let large = Box::pin(async move {
        match read::<R>(&mut context, body, most) {
            Ok(request) => answer(context, request, handler).await,
            Err(error) => unreadable(&context, R::NAME, &error),
        }
    });
    Box::pin(in_turns(node, session, large))
}

/// Does each piece of a request's work, from one wait to the next, in turn with other large work.
async fn in_turns(node: Arc<Node>, session: Arc<Session>, mut request: Reply) -> Answer {
    let postponed = session.postpone();
    let first_in_queue = node.memory.work.queue_up(session.peer().is_peer()).await;
    while node.memory.connections.is_crowded() {
        tokio::task::yield_now().await;
    }
    let mut step = |task: &mut std::task::Context<'_>| node.memory.work.in_turn(|| request.as_mut().poll(task));
    let begun = poll_fn(|task| Poll::Ready(step(task))).await;
    drop((first_in_queue, postponed));
    match begun {
        Poll::Ready(answer) => answer,
        // At once: it may wait for no more than the write of what it has queued, which is done by now.
        Poll::Pending => poll_fn(step).await,
    }
}

/// Reads the request, and notes how much memory it may take. The body is let go: a request that waits must not hold the buffer that it came in. Bytes
/// behind it are passed over, as in Kafka: librdkafka 2.16 sends some behind a request for all topics.
fn read<R: wire::Request + 'static>(context: &mut Context, mut body: Reader, most: usize) -> Result<R, DecodeError> {
    body.limit_elements(most);
    let request = R::decode(&mut body, context.version())?;
    let named = most - body.elements_left();
    context.memory =
        context.bytes() + named * NAMED_BYTES + answer_bytes(&context.node, Api::of::<R>(), &request, named);
    Ok(request)
}

/// Not an `async fn`, which would hold the context and the request twice, and copy the handler's future twice.
fn answer<R, O, F>(context: Context, request: R, handler: impl FnOnce(Context, R) -> F) -> Reply
where
    R: wire::Request + 'static,
    O: Into<Outcome<R::Response>> + 'static,
    F: Future<Output = O> + Send + 'static,
{
    let mut finish = context.finish();
    let throttled = finish.blocks_later_requests().then(|| context.session.clone());
    let mut handling = Box::pin(handler(context, request));
    let reply: Reply = Box::pin(async move {
        let outcome = poll_fn(|task| finish.work(|| handling.as_mut().poll(task))).await;
        finish.answer(outcome.into())
    });
    match throttled {
        Some(session) => exclusive(session, reply),
        None => reply,
    }
}

/// A body that cannot be read ends the connection, as in Kafka: what follows it cannot be trusted.
fn unreadable(context: &Context, api: &str, error: &DecodeError) -> Answer {
    static LINE: Seldom = Seldom::new();
    LINE.say(context.node.clock.monotonic(), |left_out| {
        let connection = context.session.id();
        tracing::info!(connection, api, %error, left_out, "closed a connection: cannot parse the request");
    });
    Answer::Close
}
