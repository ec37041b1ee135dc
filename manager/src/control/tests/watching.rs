//! Watches, and finding objects by name.

use super::{ID, World, spec};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use shoal_model::control::request::{CreateService, FindService, RemoveService};
use shoal_model::control::{WatchEvent, WatchKind, WatchRequest, WatchStart};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{ServiceId, Version};

type Events = BoxStream<'static, Result<WatchEvent, RpcError>>;

fn watch(world: &World, start: WatchStart) -> Events {
    world.api.watch(WatchRequest { kinds: [WatchKind::Service].into(), service_id: None, start })
}

/// Collects the watch's events up to its next position.
async fn round(events: &mut Events) -> (String, Version) {
    let mut words = Vec::new();
    loop {
        words.push(match events.next().await.unwrap().unwrap() {
            WatchEvent::Synced(position) => return (words.join(" "), position),
            WatchEvent::Reset => "reset".to_owned(),
            WatchEvent::Service(view) => view.service.spec.name,
            WatchEvent::Removed(..) => "removed".to_owned(),
            other => panic!("{other:?}"),
        });
    }
}

async fn create(world: &World, bits: u128, name: &str) {
    let id = ServiceId::from_bits(bits);
    let spec = Box::new(spec(name));
    world.ask(CreateService { id, spec, is_strict: false }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_watch_follows_changes_and_resumes_unless_its_position_is_too_old_or_ahead() {
    let world = World::new();
    create(&world, ID.bits(), "old").await;
    let mut live = watch(&world, WatchStart::Snapshot);
    let (all, position) = round(&mut live).await;
    assert_eq!(all, "reset old");

    create(&world, 2, "new").await;
    world.ask(RemoveService(ID)).await.unwrap();
    assert_eq!(round(&mut live).await.0, "removed new");
    assert_eq!(round(&mut live).await.0, "", "a quiet watch has heartbeats");
    let resume = |position| watch(&world, WatchStart::After(position));
    assert_eq!(round(&mut resume(position)).await.0, "removed new");

    // After loading a Raft snapshot, a manager doesn't know which objects were removed earlier, so
    // the watch is reset.
    world.store.install((*world.store.view()).clone());
    assert_eq!(round(&mut resume(position)).await.0, "reset removed new");
    let ahead = resume(Version(1_000)).next().await.unwrap();
    assert_eq!(ahead.unwrap_err().code, ErrorCode::Unavailable);
}

#[tokio::test]
async fn a_whole_id_counts_before_a_name_and_a_name_before_the_beginning_of_an_id() {
    let world = World::new();
    let text = |bits| ServiceId::from_bits(bits).to_string();
    for (bits, name) in [(1, "web"), (2, &*text(1)), (3, "00"), (u128::MAX, "last")] {
        create(&world, bits, name).await;
    }
    for (asked, expected) in [
        ("web", Ok(1)),
        (&*text(1), Ok(1)),
        ("00", Ok(3)),
        (&text(u128::MAX)[..3], Ok(u128::MAX)),
        ("0", Err(ErrorCode::InvalidArgument)),
        ("zz", Err(ErrorCode::NotFound)),
        ("", Err(ErrorCode::NotFound)),
    ] {
        let found = world.ask(FindService(asked.to_owned())).await;
        assert_eq!(found.map(|it| it.service.id.bits()).map_err(|it| it.code), expected, "{asked}");
    }
}
