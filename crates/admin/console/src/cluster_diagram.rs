//! SVG diagram of the cluster's members and links, rendered server-side so that it works without JavaScript.

use askama::Template;
use ops::cluster::{LinkInfo, NodeReport};

use crate::{
    format,
    language::{filters, t, t1, t2, t3},
};

/// The laid-out diagram. One SVG unit is one pixel on a phone screen.
#[derive(Template)]
#[template(path = "cluster_diagram.html")]
pub(crate) struct Diagram {
    width: i32,
    height: i32,
    dots: Vec<Dot>,
    pub(crate) lines: Vec<Line>,
}

/// A cluster member or a failed node.
pub(crate) struct Member<'a> {
    pub(crate) node: u64,
    pub(crate) name: &'a str,
    /// CSS class that colors the node: `good`, `warn` or `bad`.
    pub(crate) severity: &'static str,
    pub(crate) state: &'a str,
    /// Whether the node has stopped responding.
    pub(crate) is_unresponsive: bool,
    pub(crate) is_leader: bool,
    pub(crate) is_local: bool,
    /// The node's own report, which includes its view of its links.
    pub(crate) report: Option<&'a NodeReport>,
}

/// A member as drawn in the diagram.
struct Dot {
    x: i32,
    y: i32,
    /// Baseline of the name label, which goes on the side facing away from the links.
    name_y: i32,
    name: String,
    full_name: String,
    severity: &'static str,
    state: String,
    is_unresponsive: bool,
    /// Whether the node is the cluster's leader.
    is_leader: bool,
}

/// A link between two members.
pub(crate) struct Line {
    from: (i32, i32),
    to: (i32, i32),
    /// Label position, or `None` if the diagram is too crowded to label this link.
    label: Option<(i32, i32)>,
    pub(crate) names: (String, String),
    /// `up`, `cut` (the link is down) or `unknown`.
    pub(crate) state: &'static str,
    pub(crate) round_trip: String,
    pub(crate) traffic: String,
}

const WIDTH: i32 = 360;
/// Center of the ring of nodes.
const CENTER: (i32, i32) = (180, 165);
/// Largest cluster in which every link is labeled. In larger ones, only this node's links and broken links are labeled.
const MAX_FULLY_LABELED_NODES: usize = 5;
/// Largest cluster that gets a diagram. Larger ones are shown only as a table.
pub(crate) const MAX_DIAGRAM_NODES: usize = 12;
/// Maximum number of characters that fit under a dot.
const MAX_NAME_CHARS: usize = 11;

impl Diagram {
    /// Lays out the diagram. Returns `None` for fewer than two members or more than `MAX_DIAGRAM_NODES`.
    pub(crate) fn new(members: &[Member<'_>]) -> Option<Self> {
        if members.len() < 2 || members.len() > MAX_DIAGRAM_NODES {
            return None;
        }
        let (positions, height) = positions(members.len());
        let dots = members.iter().zip(&positions).map(|(member, (x, y))| Dot {
            x: *x,
            y: *y,
            name_y: if *y < CENTER.1 && members.len() > 2 {
                y - 24
            } else {
                y + 34
            },
            name: truncate_name(member.name),
            full_name: member.name.to_owned(),
            severity: member.severity,
            state: member.state.to_owned(),
            is_unresponsive: member.is_unresponsive,
            is_leader: member.is_leader,
        });
        let pairs = (0..members.len()).flat_map(|one| (one + 1..members.len()).map(move |other| (one, other)));
        Some(Self {
            width: WIDTH,
            height,
            dots: dots.collect(),
            lines: pairs.map(|pair| Line::new(members, &positions, pair)).collect(),
        })
    }
}

impl Line {
    /// Returns the text alternative for screen readers.
    fn description(&self) -> String {
        let names = t2("{0} and {1}", &self.names.0, &self.names.1);
        match self.state {
            "cut" => t1("{0}: the link is down.", names),
            _ => t3("{0}: round trip {1}, {2}.", names, &self.round_trip, &self.traffic),
        }
    }

    fn new(members: &[Member<'_>], positions: &[(i32, i32)], (one, other): (usize, usize)) -> Self {
        let a = &members[one];
        let b = &members[other];
        let ends: Vec<&LinkInfo> = [(a, b), (b, a)]
            .into_iter()
            .filter_map(|(from, to)| link_report(from, to))
            .collect();
        let state = if a.is_unresponsive || b.is_unresponsive {
            "cut"
        } else if ends.is_empty() {
            "unknown"
        } else if ends.iter().all(|end| end.is_up) {
            "up"
        } else {
            "cut"
        };

        let is_up = state == "up";
        let round_trip = ends.iter().filter_map(|end| end.round_trip_micros).max();
        // Both ends count the same bytes, one as sent and one as received.
        let traffic = ends.iter().filter_map(|end| end.bytes_per_sec).max();
        let is_labeled = members.len() <= MAX_FULLY_LABELED_NODES || a.is_local || b.is_local || state == "cut";

        Self {
            from: positions[one],
            to: positions[other],
            label: is_labeled.then(|| label_position(members, positions, (one, other))),
            names: (a.name.to_owned(), b.name.to_owned()),
            round_trip: match (state, round_trip) {
                ("cut", _) => t("down##a link").to_owned(),
                (_, Some(micros)) if is_up => format::micros(micros),
                _ => t("unknown").to_owned(),
            },
            traffic: match traffic {
                Some(bytes) if is_up => format!("{}/s", format::bytes(&bytes)),
                _ if state == "cut" => t("no traffic").to_owned(),
                _ => t("unknown").to_owned(),
            },
            state,
        }
    }
}

/// Returns the state of the link to `to`, as reported by `from`.
fn link_report<'a>(from: &Member<'a>, to: &Member<'_>) -> Option<&'a LinkInfo> {
    from.report?.links.iter().find(|link| link.node == to.node)
}

/// Returns the dot positions and the diagram height. Two members sit side by side; more form a ring starting at the
/// top.
fn positions(count: usize) -> (Vec<(i32, i32)>, i32) {
    if count == 2 {
        return (vec![(70, 62), (290, 62)], 124);
    }
    let middle = (f64::from(CENTER.0), f64::from(CENTER.1));
    let radius = 122.0;
    let point_at = |position: usize| {
        let angle = std::f64::consts::TAU * position as f64 / count as f64;
        (
            rounded(middle.0 + radius * angle.sin()),
            rounded(middle.1 - radius * angle.cos()),
        )
    };
    let points: Vec<(i32, i32)> = (0..count).map(point_at).collect();
    let lowest = points.iter().map(|(_, y)| *y).max().unwrap_or_default();
    (points, lowest + 44)
}

/// Places a link's label at its midpoint, or closer to one end if other links cross there.
fn label_position(members: &[Member<'_>], positions: &[(i32, i32)], (one, other): (usize, usize)) -> (i32, i32) {
    let from = positions[one];
    let to = positions[other];
    let are_adjacent = other - one == 1 || other - one == members.len() - 1;
    // How far along the link the label sits.
    let percent = match (members.len() > MAX_FULLY_LABELED_NODES, are_adjacent) {
        (true, _) if members[one].is_local => 64,
        (true, _) if members[other].is_local => 36,
        (_, true) => 50,
        (_, false) => 26,
    };
    let between = |a: i32, b: i32| a + (b - a) * percent / 100;
    (between(from.0, to.0), between(from.1, to.1))
}

#[expect(clippy::cast_possible_truncation, reason = "coordinates are a few hundred units")]
fn rounded(coordinate: f64) -> i32 {
    coordinate.round() as i32
}

fn truncate_name(name: &str) -> String {
    if name.chars().count() <= MAX_NAME_CHARS {
        return name.to_owned();
    }
    let prefix: String = name.chars().take(MAX_NAME_CHARS - 1).collect();
    format!("{prefix}…")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn report(links: &[(u64, bool)]) -> NodeReport {
        NodeReport {
            links: links
                .iter()
                .map(|(node, is_up)| LinkInfo {
                    node: *node,
                    is_up: *is_up,
                    round_trip_micros: Some(400 * node),
                    bytes_per_sec: Some(1024),
                    ..LinkInfo::default()
                })
                .collect(),
            ..NodeReport::default()
        }
    }

    fn member(node: u64, report: Option<&NodeReport>) -> Member<'_> {
        Member {
            node,
            name: "a name that is far too long to be drawn",
            severity: "good",
            state: "live",
            is_unresponsive: false,
            is_leader: node == 1,
            is_local: node == 1,
            report,
        }
    }

    #[track_caller]
    fn check(one: Option<&NodeReport>, other: Option<&NodeReport>, expected: (&str, &str, &str)) {
        let diagram = Diagram::new(&[member(1, one), member(2, other)]).unwrap();
        let [line] = diagram.lines.try_into().ok().unwrap();
        assert_eq!((line.state, line.round_trip.as_str(), line.traffic.as_str()), expected);
    }

    #[test]
    fn link_is_down_if_either_end_reports_it_down() {
        let up = report(&[(2, true)]);
        let back = report(&[(1, true)]);
        let cut = report(&[(1, false)]);
        check(Some(&up), Some(&back), ("up", "0.8\u{a0}ms", "1\u{a0}KiB/s"));
        check(Some(&up), None, ("up", "0.8\u{a0}ms", "1\u{a0}KiB/s"));
        check(Some(&up), Some(&cut), ("cut", "down", "no traffic"));
        check(None, None, ("unknown", "unknown", "unknown"));
    }

    #[test]
    fn unresponsive_node_is_drawn_with_links_down() {
        let up = report(&[(2, true)]);
        let back = report(&[(1, true)]);
        let silent = Member {
            is_unresponsive: true,
            ..member(3, None)
        };
        let diagram = Diagram::new(&[member(1, Some(&up)), member(2, Some(&back)), silent]).unwrap();
        assert_eq!(
            diagram.lines.iter().map(|line| line.state).collect::<Vec<_>>(),
            ["up", "cut", "cut"]
        );
        assert_eq!(diagram.render().unwrap().matches("class=\"cross\"").count(), 1);
    }

    #[test]
    fn layout_links_every_pair_and_stays_in_bounds() {
        for count in 2..=MAX_DIAGRAM_NODES {
            let members: Vec<_> = (1..=count as u64).map(|node| member(node, None)).collect();
            let diagram = Diagram::new(&members).unwrap();
            assert_eq!(diagram.lines.len(), count * (count - 1) / 2);
            let inside = |(x, y): (i32, i32)| (20..=WIDTH - 20).contains(&x) && (10..=diagram.height - 30).contains(&y);
            assert!(diagram.dots.iter().all(|dot| inside((dot.x, dot.y))), "{count}");
            assert!(
                diagram
                    .dots
                    .iter()
                    .all(|dot| dot.name.chars().count() <= MAX_NAME_CHARS)
            );
            let labels: Vec<_> = diagram.lines.iter().filter_map(|line| line.label).collect();
            assert!(labels.iter().all(|label| inside(*label)), "{count}");
            let are_apart = |(one, other): (&(i32, i32), &(i32, i32))| {
                (one.0 - other.0).abs() >= 30 || (one.1 - other.1).abs() >= 22
            };
            for (position, label) in labels.iter().enumerate() {
                let others = labels.iter().skip(position + 1);
                assert!(others.map(|other| (label, other)).all(are_apart), "{count}: {labels:?}");
            }
        }
        for count in [0, 1, MAX_DIAGRAM_NODES + 1] {
            let members: Vec<_> = (1..=count as u64).map(|node| member(node, None)).collect();
            assert!(Diagram::new(&members).is_none());
        }
    }
}
