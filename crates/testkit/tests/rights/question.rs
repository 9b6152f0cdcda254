//! `Question`: a request of any API, and a summary of its response.

use std::pin::Pin;

use testkit::{Client, ClientError};
use types::ErrorCode;
use wire::{Message, Request};

/// A summary of a response.
pub struct Heard {
    /// Every error code except `None`, from any field.
    pub codes: Vec<ErrorCode>,
    /// The whole response as text.
    pub text: String,
}

/// A request in one version.
pub type Question = Box<dyn Ask>;

/// Sends a request on a connection.
pub trait Ask {
    fn ask<'c>(&'c self, client: &'c mut Client) -> Pin<Box<dyn Future<Output = Result<Heard, ClientError>> + 'c>>;
}

/// A request that prepares another one. Only the second response counts.
impl Ask for (Question, Question) {
    fn ask<'c>(&'c self, client: &'c mut Client) -> Pin<Box<dyn Future<Output = Result<Heard, ClientError>> + 'c>> {
        Box::pin(async move {
            self.0.ask(client).await?;
            self.1.ask(client).await
        })
    }
}

struct InVersion<R>(i16, R);

/// This request in this version.
pub fn in_version<R: Request>(version: i16, request: R) -> Question {
    Box::new(InVersion(version, request))
}

impl<R: Request> Ask for InVersion<R> {
    fn ask<'c>(&'c self, client: &'c mut Client) -> Pin<Box<dyn Future<Output = Result<Heard, ClientError>> + 'c>> {
        Box::pin(async move {
            let answer = client.try_ask(self.0, &self.1).await?;
            let mut codes = Vec::new();
            answer.each_error(&mut |code| codes.push(ErrorCode::from_code(code)));
            Ok(Heard { codes, text: format!("{answer:?}") })
        })
    }
}
