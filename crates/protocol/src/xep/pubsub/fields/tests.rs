#![allow(clippy::unwrap_used)]
use super::*;

fn form(fields: &[(&str, &str)]) -> Form {
    let fields = fields.iter();
    let fields = fields.map(|(var, value)| Field::new(var, FieldKind::TextSingle).value(*value));
    fields.fold(
        Form::with_form_type(FormKind::Submit, form_types::PUBLISH_OPTIONS),
        Form::field,
    )
}

#[test]
fn each_field_maps_to_distinct_config_value() {
    for field in FIELDS {
        let mut config = NodeConfig::pep_default();
        let value = (field.value)(&mut config);
        let before = value.get();
        let other = match field.kind {
            FieldKind::Boolean => String::from(if before == ["1"] { "0" } else { "1" }),
            _ => match value.options().iter().find(|option| before != [**option]) {
                Some(option) => (*option).to_owned(),
                None => "77".to_owned(),
            },
        };
        value.set(std::slice::from_ref(&other)).unwrap();
        assert_eq!(value.get(), [other], "{}", field.var);
        let mut base = NodeConfig::pep_default();
        let changed = FIELDS
            .iter()
            .filter(|field| (field.value)(&mut config).get() != (field.value)(&mut base).get());
        assert_eq!(
            changed.count(),
            1,
            "setting {} should change exactly one field",
            field.var
        );
    }
}

#[test]
fn config_round_trips_through_form() {
    for config in [NodeConfig::pep_default(), NodeConfig::service_default()] {
        let mut submitted = NodeConfig::pep_default();
        submitted
            .apply(&config.to_form(FormKind::Form), UnknownFields::Reject)
            .unwrap();
        assert_eq!(submitted, config);
    }
}

#[test]
fn preconditions_are_compared_semantically() {
    let config = NodeConfig {
        access: AccessModel::Whitelist,
        max_items: Limit::Max,
        ..NodeConfig::pep_default()
    };
    for (fields, expected) in [
        (&[][..], Ok(true)),
        (&[("pubsub#access_model", "whitelist")], Ok(true)),
        (&[("pubsub#access_model", "open")], Ok(false)),
        (
            &[("pubsub#persist_items", "true"), ("pubsub#max_items", "max")],
            Ok(true),
        ),
        (&[("pubsub#persist_items", "1"), ("pubsub#max_items", "1")], Ok(false)),
        (&[("pubsub#max_items", "4294967296")], Ok(true)),
        (&[("pubsub#access_model", "secret")], Err("pubsub#access_model")),
        (&[("pubsub#colour", "red")], Err("pubsub#colour")),
    ] {
        let expected = expected.map_err(|var: &str| InvalidField(var.to_owned()));
        assert_eq!(config.satisfies(&form(fields)), expected, "{fields:?}");
    }
}

#[test]
fn limits_are_parsed_clamped_or_rejected() {
    for (text, expected) in [
        ("5", Some(Limit::Count(5))),
        ("max", Some(Limit::Max)),
        ("-1", Some(Limit::Max)),
        ("0", Some(Limit::Count(1))),
        ("99999999999", Some(Limit::Max)),
        ("", Some(Limit::Count(1))),
        ("-2", None),
        ("five", None),
        ("1.5", None),
    ] {
        let mut config = NodeConfig::pep_default();
        let result = config.apply(&form(&[("pubsub#max_items", text)]), UnknownFields::Ignore);
        assert_eq!(result.ok().map(|()| config.max_items), expected, "{text:?}");
    }
}

#[test]
fn only_differences_are_stored() {
    let base = NodeConfig::pep_default();
    assert_eq!(base.to_stored(&base), "<x xmlns='jabber:x:data' type='submit'/>");
    let config = NodeConfig {
        title: "Tea & <cake>".to_owned(),
        access: AccessModel::Roster,
        roster_groups: vec!["Friends".to_owned(), "Family".to_owned()],
        collection: "blogs".to_owned(),
        ..base.clone()
    };
    let stored = config.to_stored(&base);
    assert!(!stored.contains("blogs") && !stored.contains("max_items"), "{stored}");
    let read = NodeConfig::from_stored(&stored, base.clone()).unwrap();
    assert_eq!(
        read,
        NodeConfig {
            collection: String::new(),
            ..config
        }
    );
    for corrupt in [
        "",
        "<x xmlns='jabber:x:data'/>",
        "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#access_model'><value>new</value></field></x>",
    ] {
        assert_eq!(NodeConfig::from_stored(corrupt, base.clone()), None, "{corrupt}");
    }
}

#[test]
fn value_length_and_count_are_limited() {
    let long = "x".repeat(MAX_VALUE_BYTES + 1);
    let groups = Field::new("pubsub#roster_groups_allowed", FieldKind::ListMulti);
    let many = groups.values_from(vec!["friends"; MAX_VALUES + 1]);
    for form in [
        form(&[("pubsub#title", &long)]),
        form(&[("pubsub#contact", &long)]),
        Form::new(FormKind::Submit).field(many),
    ] {
        let mut config = NodeConfig::pep_default();
        assert!(config.apply(&form, UnknownFields::Ignore).is_err());
    }
}
