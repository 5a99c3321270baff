#![allow(clippy::unwrap_used)]
use protocol::MessageType;
use tokio::time::timeout;

use super::*;
use crate::quotas::MAX_DOMAIN_LINKS;

fn pair(remote: &str) -> DomainPair {
    DomainPair {
        local: "localhost".to_owned(),
        remote: remote.to_owned(),
    }
}

fn message() -> Stanza {
    Stanza::message(MessageType::Chat)
}

fn open_link() -> OpenLink {
    OpenLink {
        address: "192.0.2.1:5269".parse().unwrap(),
        auth_method: AuthMethod::Dialback,
        is_encrypted: true,
        since: Timestamp::UNIX_EPOCH,
    }
}

#[tokio::test(start_paused = true)]
async fn link_has_one_task_that_stops_when_queue_is_empty() {
    let links = Links::default();
    let settings = Settings::default();
    let link = links
        .push(pair("a.example"), message(), None, &settings)
        .unwrap()
        .unwrap();
    assert!(
        links
            .push(pair("a.example"), message(), None, &settings)
            .unwrap()
            .is_none()
    );
    assert!(
        links
            .push(pair("b.example"), message(), None, &settings)
            .unwrap()
            .is_some()
    );
    assert!(!link.try_stop(), "two stanzas are still queued");
    assert_eq!(link.queue.take_all().len(), 2);
    assert!(link.try_stop());
    assert!(
        links
            .push(pair("a.example"), message(), None, &settings)
            .unwrap()
            .is_some()
    );
}

#[tokio::test(start_paused = true)]
async fn stanzas_bounce_immediately_after_recent_failure() {
    let links = Links::default();
    let settings = Settings::default();
    let push = || links.push(pair("a.example"), message(), None, &settings);
    let link = push().unwrap().unwrap();
    assert_eq!(link.fail(Failure::not_found("no records"), true).0.len(), 1);
    assert_eq!(push().err().unwrap().error.condition, Condition::RemoteServerNotFound);
    assert_eq!(link.report().failure.as_deref(), Some("no records"));
    tokio::time::advance(Duration::from_secs(settings.retry_secs)).await;
    assert!(push().unwrap().is_some());

    link.fail(Failure::unreachable("silent"), true);
    assert_eq!(push().err().unwrap().error.condition, Condition::RemoteServerTimeout);
    link.close();
    assert!(
        push().unwrap().is_some(),
        "closing the link should allow an immediate retry"
    );
}

#[tokio::test(start_paused = true)]
async fn large_responses_are_serialized() {
    let links = Links::default();
    let settings = Settings::default();
    let link = links
        .push(pair("a.example"), message(), None, &settings)
        .unwrap()
        .unwrap();
    let wait = || timeout(Duration::from_secs(1), link.reserve_response(settings.queue));
    let first = wait().await.unwrap();
    assert!(wait().await.is_err());
    drop(first);
    assert!(wait().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn link_count_is_capped_and_idle_links_are_pruned() {
    let links = Links::default();
    let settings = Settings::default();
    let push = |number: usize| links.push(pair(&format!("n{number}.example")), message(), None, &settings);
    for number in 0..MAX_LINKS {
        assert!(push(number).unwrap().is_some());
    }
    assert_eq!(
        push(MAX_LINKS).err().unwrap().error.condition,
        Condition::ResourceConstraint
    );
    assert!(push(0).unwrap().is_none(), "an existing pair needs no new slot");
    let first = links.all().into_iter().next().unwrap();
    first.fail(Failure::unreachable("silent"), true);
    assert!(push(MAX_LINKS).unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn new_link_evicts_lru_stream_above_threshold() {
    let links = Links::default();
    let settings = Settings::default();
    let push = |number: usize| links.push(pair(&format!("n{number}.example")), message(), None, &settings);
    let mut closing = Vec::new();
    for number in 0..EVICTION_THRESHOLD {
        let link = push(number).unwrap().unwrap();
        links.set_open(&link, open_link(), &settings);
        closing.push(link.closing());
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    let closed = || -> Vec<usize> {
        (0..closing.len())
            .filter(|index| closing[*index].is_cancelled())
            .collect()
    };
    push(0).unwrap();
    assert!(closed().is_empty());
    push(EVICTION_THRESHOLD).unwrap();
    push(EVICTION_THRESHOLD + 1).unwrap();
    assert_eq!(closed(), [1, 2]);
}

/// Returns the quota holder for `origin`: a local account if it is a user's JID, and otherwise a remote domain.
fn party(origin: &str) -> Party<'_> {
    let is_remote = !origin.contains('@');
    Party { origin, is_remote }
}

#[tokio::test(start_paused = true)]
async fn party_link_quota_evicts_only_own_links() {
    let settings = Settings {
        account_links: MAX_DOMAIN_LINKS,
        ..Settings::default()
    };
    for mallory in ["mallory@localhost", "spam.example"] {
        let links = Links::default();
        let push = |number: usize, origin| {
            let pair = pair(&format!("n{number}.example"));
            links.push(pair, message(), Some(party(origin)), &settings)
        };
        let mallory_links: Vec<Arc<Link>> = (0..MAX_DOMAIN_LINKS)
            .map(|number| push(number, mallory).unwrap().unwrap())
            .collect();
        let rejected = push(1000, mallory).err().unwrap();
        assert_eq!(rejected.error.condition, Condition::ResourceConstraint);
        assert!(rejected.limit.is_some());
        assert_eq!(links.all().len(), MAX_DOMAIN_LINKS);
        let romeo_link = push(1000, "romeo@localhost").unwrap().unwrap();
        assert!(push(1001, "honest.example").unwrap().is_some());
        for running in [0, 1000, 1001] {
            assert!(push(running, mallory).unwrap().is_none());
        }

        let closing = [&romeo_link, &mallory_links[2], &mallory_links[1]].map(|link| link.closing());
        let closed = || closing.each_ref().map(CancellationToken::is_cancelled);
        for link in [&romeo_link, &mallory_links[2], &mallory_links[1]] {
            links.set_open(link, open_link(), &settings);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(closed(), [false, true, false]);
        mallory_links[2].queue.take_all();
        assert!(mallory_links[2].try_stop());
        assert!(push(1002, mallory).unwrap().is_some());
        assert_eq!(closed(), [false, true, true]);

        assert!(push(1003, mallory).is_err());
        push(1, "romeo@localhost").unwrap();
        assert!(
            push(1003, mallory).is_ok(),
            "a shared stream should not count toward any quota"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn remote_domains_leave_most_links_for_local_users() {
    let links = Links::default();
    let settings = Settings::default();
    let push = |number: usize, origin: &str| {
        let pair = pair(&format!("n{number}.example"));
        links.push(pair, message(), Some(party(origin)), &settings)
    };
    let opened = (0..MAX_LINKS).filter(|number| push(*number, &format!("spam{number}.example")).is_ok());
    assert!(opened.count() < MAX_LINKS / 2);
    assert!(push(MAX_LINKS, "romeo@localhost").unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn queue_fits_500_remote_occupants_and_reserves_space_for_local_users() {
    let links = Links::default();
    let settings = Settings::default();
    for bytes in [0, 400, 100_000] {
        let body = protocol::Element::new("body", "jabber:client").text("x".repeat(bytes));
        let stanza = message().child(&body);
        let push = |origin| links.push(pair("partner.example"), stanza.clone(), Some(party(origin)), &settings);
        let count = (0..100_000).take_while(|_| push("partner.example").is_ok()).count();
        assert!(bytes > 400 || count >= 7 * 500, "{count} stanzas of {bytes} bytes");
        assert!(push("romeo@localhost").is_ok(), "{bytes} bytes");
        links.get(&pair("partner.example")).unwrap().queue.take_all();
    }
}

#[tokio::test(start_paused = true)]
async fn outage_expires_stanzas_individually_and_backs_off() {
    let links = Links::default();
    let settings = Settings::default();
    let push = |id, secs| {
        let queued = QueuedStanza::new(message().id(id), Duration::from_secs(secs));
        links.push(pair("a.example"), queued, None, &settings)
    };
    let link = push("request", 0).unwrap().unwrap();
    push("message", 300).unwrap();
    push("removal", 86_400).unwrap();
    let start = Instant::now();
    let mut bounced = Vec::new();
    let mut attempts = 0;
    loop {
        let (stanzas, backoff) = link.fail(Failure::unreachable("silent"), true);
        bounced.extend(
            stanzas
                .iter()
                .map(|stanza| (stanza.id.clone().unwrap(), start.elapsed().as_secs())),
        );
        let Some(backoff) = backoff else { break };
        assert!(push("request", 0).is_err(), "only room stanzas are queued in an outage");
        assert!(link.back_off(backoff).await);
        attempts += 1;
    }
    let expected = [("request", 0..1), ("message", 300..331), ("removal", 86_400..87_001)];
    assert_eq!(bounced.len(), expected.len());
    for ((id, secs), (expected, range)) in bounced.iter().zip(expected) {
        assert!(id.as_str() == expected && range.contains(secs), "{bounced:?}");
    }
    assert!(attempts < 250, "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn links_in_outage_can_be_evicted() {
    let links = Links::default();
    let settings = Settings::default();
    let party = Party {
        origin: "spam.example",
        is_remote: true,
    };
    let mut failed_links = Vec::new();
    for number in 0..MAX_DOMAIN_LINKS {
        let removal = QueuedStanza::new(message(), Duration::from_secs(86_400));
        let pushed = links.push(pair(&format!("{number}.spam.example")), removal, Some(party), &settings);
        let link = pushed.unwrap().unwrap();
        assert!(link.fail(Failure::unreachable("silent"), true).1.is_some());
        failed_links.push(link);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert!(!failed_links[0].back_off(Duration::from_secs(1)).await);
    let (bounced, backoff) = failed_links[0].fail(Failure::unreachable("silent"), true);
    assert_eq!((bounced.len(), backoff), (1, None));
    assert!(
        failed_links[MAX_DOMAIN_LINKS - 1]
            .back_off(Duration::from_secs(1))
            .await
    );
}

#[tokio::test(start_paused = true)]
async fn user_messages_are_held_only_at_start_of_outage() {
    let links = Links::default();
    let settings = Settings::default();
    let hold_time = Duration::from_secs(settings.hold_secs);
    let push = |domain| {
        let mut queued = QueuedStanza::from(message());
        queued.hold_time = hold_time;
        links.push(pair(domain), queued, None, &settings)
    };
    let refused = || Failure::unreachable("connection refused");

    let link = push("a.example").unwrap().unwrap();
    assert!(link.fail(refused(), true).0.is_empty());
    tokio::time::advance(hold_time).await;
    assert_eq!(link.fail(refused(), true).0.len(), 1);
    assert!(push("a.example").is_err());

    tokio::time::advance(10 * hold_time).await;
    push("a.example").unwrap();
    assert!(link.fail(refused(), true).0.is_empty(), "this is a new outage");

    let unknown = push("b.example").unwrap().unwrap();
    assert_eq!(unknown.fail(Failure::not_found("no records"), true).0.len(), 1);
}
