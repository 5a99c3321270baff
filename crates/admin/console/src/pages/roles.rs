//! Builds and parses the role selector used in forms.

use ops::Role;

use crate::{
    fields::{Choice, Fields},
    language::{t, t1},
};

const READ_ONLY: &str = "read-only";
const OWNER: &str = "owner";
/// Prefix of the form value for a host administrator, followed by the host's domain.
const HOST_PREFIX: &str = "host:";

/// Returns an option for every role that can be granted.
pub(super) fn choices(hosts: &[String], selected: Option<&Role>) -> Vec<Choice> {
    let choice = |role: &Role, value: String, label: String| Choice {
        value,
        label,
        is_selected: Some(role) == selected,
    };
    let read_only = t("Read-only: cannot make changes").to_owned();
    let owner = t("Owner: full access").to_owned();
    let hosts = hosts.iter().map(|host| {
        let label = t1("Administrator of {0}", host);
        choice(&Role::Host(host.clone()), format!("{HOST_PREFIX}{host}"), label)
    });
    [choice(&Role::ReadOnly, READ_ONLY.to_owned(), read_only)]
        .into_iter()
        .chain(hosts)
        .chain([choice(&Role::Owner, OWNER.to_owned(), owner)])
        .collect()
}

/// Parses the submitted role. Returns `None` if the value is not recognized.
pub(super) fn read(form: &Fields) -> Option<Role> {
    match form.raw("role") {
        OWNER => Some(Role::Owner),
        READ_ONLY => Some(Role::ReadOnly),
        text => text.strip_prefix(HOST_PREFIX).map(|host| Role::Host(host.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offered_roles_round_trip() {
        let hosts = ["a.example".to_owned(), "b.example".to_owned()];
        let chosen = Role::Host("b.example".to_owned());
        let offered = choices(&hosts, Some(&chosen));
        let read: Vec<Option<Role>> = offered
            .iter()
            .map(|choice| read(&Fields::from(vec![("role".to_owned(), choice.value.clone())])))
            .collect();
        let first = Role::Host("a.example".to_owned());
        let expected = [Role::ReadOnly, first, chosen, Role::Owner].map(Some);
        assert_eq!(read, expected);
        let selected: Vec<bool> = offered.iter().map(|choice| choice.is_selected).collect();
        assert_eq!(selected, [false, false, true, false]);
        for invalid in ["", "host", "king", "Owner"] {
            let form = Fields::from(vec![("role".to_owned(), invalid.to_owned())]);
            assert_eq!(super::read(&form), None, "{invalid}");
        }
    }
}
