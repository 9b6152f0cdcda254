//! Reads the node's configuration again every few seconds, so that the object store's keys and token can be replaced
//! without a restart. That includes the files of config providers. No other key changes.

use std::time::Duration;

use bucket_client::Store;

use super::Serve;

const INTERVAL: Duration = Duration::from_secs(5);

/// Gives `store` the credentials in the configuration of `serve` at each interval, for as long as the node runs.
/// `serve` has the arguments of `vltava serve`, which say where the configuration comes from.
pub(super) async fn keep_renewed(serve: Serve, store: Store) {
    // A pipe can be read only once.
    if serve.file.as_ref().is_some_and(|file| !file.is_file()) {
        return;
    }
    // A series of failures is logged only once.
    let mut has_failed = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let serve = serve.clone();
        let store = store.clone();
        // Reading the files blocks. The join fails only if `renew` panics or the runtime shuts down.
        let Ok(result) = tokio::task::spawn_blocking(move || renew(&serve, &store)).await else { return };
        match &result {
            Ok(true) => tracing::info!("the object store's keys have changed, and the new ones are in use"),
            Err(error) if !has_failed => {
                tracing::warn!(%error, "cannot read the configuration again, so the object store's keys stay as they are");
            }
            _ => {}
        }
        has_failed = result.is_err();
    }
}

/// Reads the configuration again and applies its credentials. Returns true if they have changed.
fn renew(serve: &Serve, store: &Store) -> Result<bool, String> {
    // The second value has the warnings about the configuration.
    let (options, _) = serve.options().map_err(|error| error.to_string())?;
    // A configuration without an object store changes nothing.
    options.settings.store().map_or(Ok(false), |config| store.renew_keys(&config).map_err(|error| error.to_string()))
}
