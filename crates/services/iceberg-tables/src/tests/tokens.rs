//! The tokens of the built-in catalog.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_server::{Access, Credentials, Grant, HttpError, OpenAccess};

use super::World;
use crate::api::TokenAccess;

const PASSWORD: &str = "a:password";

struct OneUser;

#[async_trait]
impl Access for OneUser {
    fn requires_authentication(&self) -> bool {
        true
    }

    async fn authenticate(&self, credentials: Credentials) -> Result<Grant, HttpError> {
        match &credentials {
            Credentials::Basic { user, password } if user == "alice" && password == PASSWORD => {
                OpenAccess::default().authenticate(credentials).await
            }
            _ => Err(HttpError::new(401, "wrong")),
        }
    }
}

fn service(world: &World) -> TokenAccess {
    TokenAccess::new(Arc::new(OneUser), world.lake.clone())
}

/// Each call is that of a new process.
async fn status(world: &World, token: &str) -> u16 {
    let outcome = service(world).authenticate(Credentials::Bearer(token.to_owned())).await;
    outcome.map_or_else(|error| error.status().as_u16(), |_| 200)
}

#[tokio::test(start_paused = true)]
async fn token_hides_the_password_outlives_a_restart_and_expires() {
    let world = World::new(1, &[], None);
    let token = service(&world).seal("alice", PASSWORD).await.unwrap();
    let (prefix, encoded) = token.split_once('.').unwrap();
    let mut bytes = URL_SAFE_NO_PAD.decode(encoded).unwrap();
    assert!(!String::from_utf8_lossy(&bytes).contains(PASSWORD));
    assert_eq!(status(&world, &token).await, 200);

    let outdated = service(&world).seal("alice", "former").await.unwrap();
    assert_eq!(outdated.len(), token.len());
    bytes[20] ^= 1;
    for rejected in [outdated, format!("{prefix}.{}", URL_SAFE_NO_PAD.encode(bytes)), format!("{prefix}.AA")] {
        assert_eq!(status(&world, &rejected).await, 401, "{rejected}");
    }
    assert_eq!(status(&World::new(1, &[], None), &token).await, 401);
    world.lake.clock.advance(Duration::from_secs(3600));
    assert_eq!(status(&world, &token).await, 401);
}
