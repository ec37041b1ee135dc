//! Keeps the images of a volume's tasks on its standby, so that a failover needs no download.

use crate::context::Context;
use shoal_agent::EngineRuntime;
use shoal_backoff::Backoff;
use std::time::Duration;

/// How often a standby checks whether an image has been removed.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest pause between attempts to fetch an image. It is long, because registries count the
/// attempts.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

/// Fetches the `images` that this node lacks, and keeps reporting which ones it has.
pub(crate) async fn fetch_images(ctx: &Context, runtime: &EngineRuntime, images: Vec<String>) {
    let look = || {
        let (present, missing): (Vec<String>, Vec<String>) =
            images.iter().cloned().partition(|image| ctx.engine.image_inspect(image).is_ok());
        ctx.report(|report| {
            report.images = present;
            report.image_problem.take_if(|_| missing.is_empty());
        });
        missing
    };
    let mut retries = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
    ctx.report(|report| report.image_problem = None);
    while !images.is_empty() {
        for image in look() {
            let auths = ctx.order.borrow().registry_auths.clone();
            let auth = auths.iter().find(|(name, _)| *name == image).map(|(_, auth)| auth);
            if let Err(err) = runtime.provide_image(&image, auth).await {
                let problem =
                    format!("failed to get image `{image}`, which is needed for a failover: {err}");
                ctx.report(|report| report.image_problem = Some(problem));
            }
        }
        if look().is_empty() {
            retries.reset();
            shoal_spawn::beat::pause(CHECK_PERIOD).await;
            continue;
        }
        // Keeps checking during the pause, so that an image that somebody loads by hand is reported
        // before the next attempt.
        let loaded = async {
            while !look().is_empty() {
                shoal_spawn::beat::pause(CHECK_PERIOD).await;
            }
        };
        tokio::time::timeout(retries.next_pause(), loaded).await.ok();
    }
}
