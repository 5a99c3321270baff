//! Generates the revocation table from the revocation policy.

use storage::{GrantKind, GrantOutcome, RevocationEvent};

#[test]
fn revocation_table_snapshot() {
    let headings: Vec<_> = GrantOutcome::ALL.iter().map(|outcome| outcome.description()).collect();
    let mut page = format!(
        "# Access revocation\n\n| Event | {} |\n|---|{}\n",
        headings.join(" | "),
        "---|".repeat(headings.len())
    );
    for &event in RevocationEvent::ALL {
        let cells: Vec<_> = GrantOutcome::ALL.iter().map(|&outcome| cell(event, outcome)).collect();
        page += &format!("| {} | {} |\n", event.description(), cells.join(" | "));
    }
    super::check_page("revocation.md", &page);
}

fn cell(event: RevocationEvent, outcome: GrantOutcome) -> String {
    let kinds = GrantKind::ALL
        .iter()
        .filter(|kind| kind.outcome_after(event) == outcome);
    let kinds: Vec<_> = kinds.map(|kind| kind.description()).collect();
    match kinds.len() {
        0 => "–".to_owned(),
        count if outcome == GrantOutcome::Keep && count > GrantKind::ALL.len() / 2 => "everything else".to_owned(),
        _ => kinds.join(", "),
    }
}
