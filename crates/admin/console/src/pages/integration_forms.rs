//! Form definitions for webhooks, feeds, hooks and rules. Field names match the REST API.

use serde_json::{Map, Value};

use crate::{
    fields::{Choice, Fields},
    language::{Label, t},
};

/// A form field definition.
pub(super) struct Field {
    name: &'static str,
    label: Label,
    input: Input,
}

enum Input {
    Line,
    /// A text area with one entry per line, and its help text.
    Lines(Label),
    Number,
    Flag,
    Select(Options),
    /// A multiple-choice list.
    Checkboxes(Options),
}

/// The choices of a select box or checkbox list, as `(value, label)`.
type Options = &'static [(&'static str, Label)];

/// A field and its current value, ready for the template.
pub(super) struct FieldView {
    pub(super) name: &'static str,
    pub(super) label: Label,
    /// The kind of control to render: `line`, `lines`, `number`, `flag`, `select` or `ticks` (a checkbox list).
    pub(super) input: &'static str,
    pub(super) hint: Option<Label>,
    /// The current value as a string. List entries are separated by newlines.
    pub(super) text: String,
    pub(super) choices: Vec<Choice>,
}

const fn field(name: &'static str, label: Label, input: Input) -> Field {
    Field { name, label, input }
}

pub(super) const ACTIONS: Options = &[
    ("message", Label("Messages")),
    ("contact_request", Label("Contact requests")),
    ("room_entry", Label("Room joins")),
    ("room_creation", Label("Room creation")),
    ("upload", Label("Uploads")),
    ("login", Label("Logins")),
    ("registration", Label("Registrations")),
];

pub(super) const EFFECTS: Options = &[
    ("refuse", Label("Reject")),
    ("mask", Label("Mask matching words and links with asterisks")),
    ("allow", Label("Allow, overriding later rules")),
];

const EVENT_TYPES: Options = &[
    ("account.*", Label("Accounts")),
    ("session.*", Label("Logins and logouts")),
    ("message.sent", Label("All messages between users")),
    ("message.offline", Label("Messages to offline users")),
    (
        "push.*",
        Label("Push notifications for your own app, with device tokens"),
    ),
    ("room.*", Label("Chat rooms and their messages")),
    ("report.*", Label("Reports")),
    ("file.*", Label("Files")),
    ("operation.*", Label("Administrator actions")),
    ("cluster.*", Label("Cluster membership")),
    ("server.*", Label("Node startups")),
];

pub(super) const ENDPOINT: &[Field] = &[field("url", Label("Endpoint URL"), Input::Line)];

pub(super) const SUBSCRIPTION: &[Field] = &[
    field("types", Label("Events"), Input::Checkboxes(EVENT_TYPES)),
    field(
        "addresses",
        Label("Only events about"),
        Input::Lines(Label("Accounts, rooms or domains, one per line. Leave empty for all.")),
    ),
    field(
        "texts",
        Label("Include message bodies (only owners can enable this)"),
        Input::Flag,
    ),
];

pub(super) const WEBHOOK: &[Field] = &[
    field("batch", Label("Maximum events per request"), Input::Number),
    field("paused", Label("Paused (events are queued)"), Input::Flag),
];

pub(super) const CONDITIONS: &[Field] = &[
    field("actions", Label("Applies to"), Input::Checkboxes(ACTIONS)),
    field(
        "from",
        Label("Sender"),
        Input::Lines(Label(
            "One per line: a JID, a domain, group:NAME@HOST, local or remote. Start a line with ! to exclude it. \
             Leave empty to match any sender.",
        )),
    ),
    field(
        "to",
        Label("Recipient or room"),
        Input::Lines(Label(
            "Same format as the sender field. Leave empty to match any recipient.",
        )),
    ),
    field(
        "words",
        Label("Words"),
        Input::Lines(Label(
            "Words or phrases, one per line. Add * at the start or end to match part of a longer word. Leave empty \
             for any text.",
        )),
    ),
    field("links", Label("Also match text that contains a link"), Input::Flag),
    field(
        "allowed_links",
        Label("Allowed links"),
        Input::Lines(Label("Links to these domains are ignored. One domain per line.")),
    ),
    field(
        "networks",
        Label("Networks"),
        Input::Lines(Label(
            "Only for logins and registrations. One per line, such as 10.0.0.0/8 or !10.0.0.0/8. Leave empty for any \
             network.",
        )),
    ),
];

pub(super) const HOOK: &[Field] = &[
    field("timeout_ms", Label("Timeout (milliseconds)"), Input::Number),
    field(
        "on_failure",
        Label("On timeout or invalid response"),
        Input::Select(&[("allow", Label("Allow")), ("refuse", Label("Reject"))]),
    ),
    field("paused", Label("Paused (the endpoint is not called)"), Input::Flag),
];

pub(super) const RULE: &[Field] = &[
    field("effect", Label("Effect"), Input::Select(EFFECTS)),
    field("text", Label("Rejection message shown to users"), Input::Line),
    field("order", Label("Order (lowest number first)"), Input::Number),
    field("only_count", Label("Count hits without enforcing"), Input::Flag),
];

/// Converts a submitted form to JSON. An unparsable number stays a string so that it can be redisplayed.
pub(super) fn read<'a>(fields: impl Iterator<Item = &'a Field>, form: &Fields) -> Map<String, Value> {
    let value = |&Field { name, ref input, .. }: &Field| match input {
        Input::Line | Input::Select(_) => form.get(name).into(),
        Input::Lines(_) => form.raw(name).lines().collect(),
        Input::Number => form
            .get(name)
            .parse::<u32>()
            .map_or_else(|_| form.get(name).into(), Value::from),
        Input::Flag => form.is_set(name).into(),
        Input::Checkboxes(_) => form.all(name).into(),
    };
    fields.map(|field| (field.name.to_owned(), value(field))).collect()
}

impl Field {
    /// Returns the field's name if it is numeric and `values` has no valid number for it.
    pub(super) fn invalid_number(&self, values: &Value) -> Option<&'static str> {
        (matches!(self.input, Input::Number) && !values[self.name].is_number()).then_some(self.name)
    }

    /// Pairs the field with its entry in `values`.
    pub(super) fn to_view(&self, values: &Value) -> FieldView {
        let entries: Vec<String> = match &values[self.name] {
            Value::Array(list) => list.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            Value::String(text) => vec![text.clone()],
            Value::Null | Value::Bool(false) => Vec::new(),
            other => vec![other.to_string()],
        };
        let (input, hint, options) = match self.input {
            Input::Line => ("line", None, None),
            Input::Lines(hint) => ("lines", Some(hint), None),
            Input::Number => ("number", None, None),
            Input::Flag => ("flag", None, None),
            Input::Select(options) => ("select", None, Some(options)),
            Input::Checkboxes(options) => ("ticks", None, Some(options)),
        };
        FieldView {
            name: self.name,
            label: self.label,
            input,
            hint,
            choices: options.map_or_default(|options| choices(options, &entries)),
            text: entries.join("\n"),
        }
    }
}

/// Returns the choices to display: all of `options`, followed by any selected values that are not among them. The REST
/// API accepts values that the form does not offer.
fn choices(options: Options, selected: &[String]) -> Vec<Choice> {
    let offered = options
        .iter()
        .map(|(value, label)| ((*value).to_owned(), label.to_string()));
    let others = selected
        .iter()
        .filter(|value| options.iter().all(|(option, _)| option != value));
    let choice = |(value, label)| Choice {
        is_selected: selected.contains(&value),
        value,
        label,
    };
    let label = |value: &str| if value == "*" { t("All events") } else { value }.to_owned();
    offered
        .chain(others.map(|value| (value.clone(), label(value))))
        .map(choice)
        .collect()
}

/// Returns an option's label, falling back to its raw value.
pub(super) fn option_label(options: Options, value: &str) -> String {
    let option = options.iter().find(|(key, _)| *key == value);
    option.map_or_else(|| value.to_owned(), |(_, label)| label.to_string())
}
