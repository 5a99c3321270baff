//! Occupant counts can be queried from any node.

use crate::cluster::support::{Coven, ROOM};

#[tokio::test]
async fn occupant_counts_include_rooms_on_peers() {
    let mut coven = Coven::open().await;
    let room = |count| vec![(ROOM.to_owned(), count)];
    for node in [1, 3] {
        let cx = coven.cluster.harness(node).router.context();
        let rooms = &coven.rooms[usize::try_from(node).unwrap_or_default() - 1];
        let fullest = rooms.largest_rooms(&cx, 9).await;
        assert_eq!((fullest.rooms, fullest.is_complete), (room(3), true), "node {node}");
        let counts = rooms.count_occupants(&cx, vec![ROOM.to_owned()]).await;
        assert_eq!(counts.rooms, room(3), "node {node}");
    }
    let leave = format!("<presence type='unavailable' to='{ROOM}/alice'/>");
    coven.alice.sends(&leave).await;
    coven.cluster.settle().await;
    let cx = coven.cluster.harness(2).router.context();
    assert_eq!(coven.rooms[1].largest_rooms(&cx, 9).await.rooms, room(2));
}
