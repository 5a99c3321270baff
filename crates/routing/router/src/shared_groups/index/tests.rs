#![allow(clippy::unwrap_used)]

use super::*;

fn group(number: i64, shown_to: ShownTo, viewers: &[i64], members: &[&str]) -> SharedGroup {
    SharedGroup {
        id: AccountGroupId::new(number),
        version: number,
        domain: "verona".to_owned(),
        display_name: format!("G{number}"),
        shown_to,
        viewers: viewers.iter().copied().map(AccountGroupId::new).collect(),
        members: members.iter().map(|member| (*member).to_owned()).collect(),
    }
}

fn index(groups: Vec<SharedGroup>) -> SharedGroupIndex {
    SharedGroupIndex::default().updated(SharedGroups {
        version: 7,
        groups,
        names: HashMap::new(),
    })
}

fn jid(local: &str) -> Jid {
    format!("{local}@verona").parse().unwrap()
}

/// Checks which of a, b, c and d see each other. In `expected`, `a>b` means that a sees b.
fn check(groups: Vec<SharedGroup>, expected: &[&str]) {
    let index = index(groups);
    let mut seen = Vec::new();
    for viewer in ["a", "b", "c", "d"] {
        let view = index.view(&jid(viewer));
        for other in ["a", "b", "c", "d"] {
            let viewer_jid = jid(viewer);
            let other_jid = jid(other);
            let sees = index.sees(viewer_jid.as_str(), other_jid.as_str());
            assert_eq!(view.contacts.contains_key(&other_jid), sees, "{viewer} lists {other}");
            let subscription = index.subscription(viewer_jid.as_str(), other_jid.as_str());
            assert_eq!(
                (subscription.to, subscription.from),
                (sees, index.sees(other_jid.as_str(), viewer_jid.as_str())),
                "{viewer} and {other}"
            );
            if sees {
                assert_eq!(view.contacts[&other_jid], subscription, "{viewer} and {other}");
                let is_watched =
                    index.group_watchers(&other_jid).contains(&viewer_jid) || index.is_shown_to_all(&other_jid);
                assert!(is_watched, "{viewer} watches {other}");
                seen.push(format!("{viewer}>{other}"));
            }
        }
    }
    assert_eq!(seen, expected);
}

#[test]
fn group_visibility_follows_shown_to() {
    use ShownTo::{Host, Members, MembersAndViewers, Nobody};
    check(vec![group(1, Nobody, &[], &["a", "b"])], &[]);
    check(vec![group(1, Members, &[], &["a", "b"])], &["a>b", "b>a"]);
    check(vec![group(1, Host, &[], &["a"])], &["b>a", "c>a", "d>a"]);
    let one_sided = vec![
        group(1, MembersAndViewers, &[2], &["a", "b"]),
        group(2, Nobody, &[], &["c"]),
    ];
    check(one_sided, &["a>b", "b>a", "c>a", "c>b"]);
    let both = vec![
        group(1, MembersAndViewers, &[2], &["a"]),
        group(2, MembersAndViewers, &[1], &["c"]),
    ];
    check(both, &["a>c", "c>a"]);
    // A nonexistent viewer group has no effect.
    check(vec![group(1, MembersAndViewers, &[9], &["a"])], &[]);
}

#[test]
fn host_wide_group_is_hidden_from_other_hosts() {
    let index = index(vec![group(1, ShownTo::Host, &[], &["a"])]);
    let stranger: Jid = "b@mantua".parse().unwrap();
    assert!(!index.sees(stranger.as_str(), "a@verona"));
    assert_eq!(index.view(&stranger), SharedRoster::default());
    assert!(index.sees("b@verona", "a@verona"));
}

#[test]
fn shared_contact_lists_all_visible_groups() {
    let index = index(vec![
        group(2, ShownTo::Members, &[], &["a", "b"]),
        group(1, ShownTo::Host, &[], &["b"]),
    ]);
    assert_eq!(index.subscription("a@verona", "b@verona").groups, ["G1", "G2"]);
    assert_eq!(index.subscription("c@verona", "b@verona").groups, ["G1"]);
}

#[test]
fn fingerprint_changes_only_with_relevant_groups() {
    let groups = || {
        vec![
            group(1, ShownTo::MembersAndViewers, &[2], &["a"]),
            group(2, ShownTo::Nobody, &[], &["c"]),
            group(3, ShownTo::Members, &[], &["d"]),
        ]
    };
    let before = index(groups());
    let changed = |number: usize| {
        let mut groups = groups();
        groups[number].version = 99;
        let after = index(groups);
        ["a", "b", "c", "d"].map(|local| before.fingerprint(&jid(local)) != after.fingerprint(&jid(local)))
    };
    assert_eq!(changed(0), [true, false, true, false]);
    assert_eq!(changed(1), [true, false, true, false]);
    assert_eq!(changed(2), [false, false, false, true]);
    assert_eq!(before.fingerprint(&jid("b")), 0);
}

#[test]
fn shared_contact_count_is_limited() {
    let names: Vec<String> = (0..MAX_SHARED_CONTACTS + 5)
        .map(|number| format!("u{number}"))
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let index = index(vec![group(1, ShownTo::Host, &[], &names)]);
    assert_eq!(index.view(&jid("a")).contacts.len(), MAX_SHARED_CONTACTS);
}

/// Returns a deterministic pseudorandom number less than `below`.
fn next_random(seed: &mut u64, below: u64) -> u64 {
    *seed = seed
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % below
}

#[test]
fn every_changed_subscription_is_reported_as_affected() {
    use std::sync::Arc;

    use crate::shared_groups::{AffectedContacts, SharedGroupChange};

    const USERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let mut seed = 1;
    let mut partial_updates = 0;
    let mut groups: Vec<SharedGroup> = Vec::new();
    for version in 1..3_000 {
        let before = Arc::new(index(groups.clone()));
        let position = usize::try_from(next_random(&mut seed, 4)).unwrap();
        match (groups.get_mut(position), next_random(&mut seed, 8)) {
            (None, _) => {
                let shown = [
                    ShownTo::Nobody,
                    ShownTo::Members,
                    ShownTo::Host,
                    ShownTo::MembersAndViewers,
                    ShownTo::ViewersOnly,
                ];
                let shown = shown[usize::try_from(next_random(&mut seed, 5)).unwrap()];
                let mut created = group(version, shown, &[], &[]);
                created.viewers.extend(groups.first().map(|group| group.id));
                groups.push(created);
            }
            (Some(_), 0) => {
                let gone = groups.remove(position).id;
                for group in groups.iter_mut().filter(|group| group.viewers.contains(&gone)) {
                    group.viewers.retain(|viewer| *viewer != gone);
                    group.version = version;
                }
            }
            (Some(group), 1) => {
                group.display_name.push('x');
                group.version = version;
            }
            (Some(group), _) => {
                let user = USERS[usize::try_from(next_random(&mut seed, 6)).unwrap()].to_owned();
                match group.members.iter().position(|member| *member == user) {
                    Some(position) => _ = group.members.remove(position),
                    None => group.members.push(user),
                }
                group.version = version;
            }
        }
        let change = SharedGroupChange::between(before, Arc::new(index(groups.clone())));
        for one in USERS.map(jid) {
            let affected = change.affected_contacts(&one);
            partial_updates += u32::from(matches!(affected, AffectedContacts::Only(_)));
            for other in USERS.map(jid) {
                let [old_subscription, new_subscription] =
                    [&change.before, &change.after].map(|index| index.subscription(one.as_str(), other.as_str()));
                let is_reported = match affected {
                    AffectedContacts::None => false,
                    AffectedContacts::Only(contacts) => contacts.contains(&other),
                    AffectedContacts::All => true,
                };
                assert!(
                    old_subscription == new_subscription || is_reported,
                    "{version}: {one} and {other}: {old_subscription:?}, {new_subscription:?}, {affected:?}"
                );
            }
        }
    }
    assert!(
        partial_updates > 1_000,
        "most changes should be resolved without a full scan: {partial_updates}"
    );
}

#[test]
fn unchanged_groups_keep_members_and_names() {
    let names = |locals: &[&str]| {
        locals
            .iter()
            .map(|local| (format!("{local}@verona"), local.to_uppercase()))
            .collect()
    };
    let before = SharedGroupIndex::default().updated(SharedGroups {
        version: 2,
        groups: vec![
            group(1, ShownTo::Host, &[], &["a", "b"]),
            group(2, ShownTo::Host, &[], &["b", "c", "d"]),
        ],
        names: names(&["a", "b", "c", "d"]),
    });
    // B and D have left the second group, C no longer has a display name, and E is new.
    let second = SharedGroup {
        version: 3,
        ..group(2, ShownTo::Host, &[], &["c", "e"])
    };
    let after = before.updated(SharedGroups {
        version: 3,
        groups: vec![group(1, ShownTo::Host, &[], &[]), second],
        names: names(&["e"]),
    });
    let contacts = after.view(&jid("z")).contacts.into_values();
    let seen: Vec<String> = contacts
        .map(|contact| format!("{} {}", contact.name, contact.groups.concat()))
        .collect();
    assert_eq!(seen, ["A G1", "B G1", " G2", "E G2"]);
    assert_eq!(after.names.len(), 3);
}
