//! The forms for webhooks, feeds, hooks and rules. A field has the name that it has in the REST API.

use serde_json::{Map, Value};

use crate::{
    fields::{Choice, Fields},
    language::{Label, t},
};

/// A field of a form.
pub(super) struct Field {
    name: &'static str,
    label: Label,
    input: Input,
}

enum Input {
    Line,
    /// A list with one entry on each line, and an explanation.
    Lines(Label),
    Number,
    Flag,
    Select(Options),
    /// A list of which any can be ticked.
    Ticks(Options),
}

type Options = &'static [(&'static str, Label)];

/// A field with its value, for the template.
pub(super) struct Filled {
    pub(super) name: &'static str,
    pub(super) label: Label,
    /// `line`, `lines`, `number`, `flag`, `select` or `ticks`.
    pub(super) input: &'static str,
    pub(super) hint: Option<Label>,
    pub(super) text: String,
    pub(super) choices: Vec<Choice>,
}

const fn field(name: &'static str, label: Label, input: Input) -> Field {
    Field { name, label, input }
}

pub(super) const ACTIONS: Options = &[
    ("message", Label("Messages")),
    ("contact_request", Label("Contact requests")),
    ("room_entry", Label("Entering a room")),
    ("room_creation", Label("Creating a room")),
    ("upload", Label("Uploads")),
    ("login", Label("Logins")),
    ("registration", Label("Registrations")),
];

pub(super) const EFFECTS: Options = &[
    ("refuse", Label("Refuse")),
    ("mask", Label("Replace the words and links with asterisks")),
    ("allow", Label("Allow, overriding later rules")),
];

const TYPES: Options = &[
    ("account.*", Label("Accounts")),
    ("session.*", Label("Logins and logouts")),
    ("message.sent", Label("All messages between users")),
    ("message.offline", Label("Messages for users who are offline")),
    ("room.*", Label("Chat rooms and their messages")),
    ("report.*", Label("Reports")),
    ("file.*", Label("Files")),
    ("operation.*", Label("Administrator actions")),
    ("cluster.*", Label("Cluster members")),
    ("server.*", Label("Server starts")),
];

pub(super) const ADDRESS: &[Field] = &[field("url", Label("Program URL"), Input::Line)];

pub(super) const SUBSCRIPTION: &[Field] = &[
    field("types", Label("Events"), Input::Ticks(TYPES)),
    field(
        "addresses",
        Label("Only events about"),
        Input::Lines(Label("Accounts, rooms or domains, one per line. Leave empty for all.")),
    ),
    field(
        "texts",
        Label("Include message text (only owners can allow this)"),
        Input::Flag,
    ),
];

pub(super) const WEBHOOK: &[Field] = &[
    field("batch", Label("Maximum events per request"), Input::Number),
    field("paused", Label("Paused (events are queued)"), Input::Flag),
];

pub(super) const CONDITIONS: &[Field] = &[
    field("actions", Label("Applies to"), Input::Ticks(ACTIONS)),
    field(
        "from",
        Label("Sender"),
        Input::Lines(Label(
            "One per line: an address, a domain, group:NAME@HOST, local or remote. Start a line with ! to exclude \
             it. Leave empty for anybody.",
        )),
    ),
    field(
        "to",
        Label("Recipient or room"),
        Input::Lines(Label("Same format as for the sender. Leave empty for any.")),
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
        Label("If no valid answer arrives in time"),
        Input::Select(&[("allow", Label("Allow")), ("refuse", Label("Refuse"))]),
    ),
    field("paused", Label("Paused (the program is not called)"), Input::Flag),
];

pub(super) const RULE: &[Field] = &[
    field("effect", Label("Effect"), Input::Select(EFFECTS)),
    field("text", Label("Explanation shown to refused users"), Input::Line),
    field("order", Label("Order (lowest number first)"), Input::Number),
    field("only_count", Label("Only count the hits"), Input::Flag),
];

/// The values of a submitted form. A number that cannot be read stays a text.
pub(super) fn read<'a>(fields: impl Iterator<Item = &'a Field>, form: &Fields) -> Map<String, Value> {
    let value = |&Field { name, ref input, .. }: &Field| match input {
        Input::Line | Input::Select(_) => form.get(name).into(),
        Input::Lines(_) => form.raw(name).lines().collect(),
        Input::Number => form
            .get(name)
            .parse::<u32>()
            .map_or_else(|_| form.get(name).into(), Value::from),
        Input::Flag => form.is_set(name).into(),
        Input::Ticks(_) => form.all(name).into(),
    };
    fields.map(|field| (field.name.to_owned(), value(field))).collect()
}

impl Field {
    /// Its name, if it needs a number and these values have none for it.
    pub(super) fn lacking_number(&self, values: &Value) -> Option<&'static str> {
        (matches!(self.input, Input::Number) && !values[self.name].is_number()).then_some(self.name)
    }

    /// The field with its value among these.
    pub(super) fn fill(&self, values: &Value) -> Filled {
        let texts: Vec<String> = match &values[self.name] {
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
            Input::Ticks(options) => ("ticks", None, Some(options)),
        };
        Filled {
            name: self.name,
            label: self.label,
            input,
            hint,
            choices: options.map(|options| choices(options, &texts)).unwrap_or_default(),
            text: texts.join("\n"),
        }
    }
}

/// The options, and behind them the values that only the REST API can set.
fn choices(options: Options, chosen: &[String]) -> Vec<Choice> {
    let offered = options
        .iter()
        .map(|(value, label)| ((*value).to_owned(), label.to_string()));
    let others = chosen
        .iter()
        .filter(|value| options.iter().all(|(known, _)| known != value));
    let choice = |(value, label)| Choice {
        is_selected: chosen.contains(&value),
        value,
        label,
    };
    let label = |value: &str| if value == "*" { t("All events") } else { value }.to_owned();
    offered
        .chain(others.map(|value| (value.clone(), label(value))))
        .map(choice)
        .collect()
}

/// The label of an option.
pub(super) fn label_of(options: Options, value: &str) -> String {
    let found = options.iter().find(|(known, _)| *known == value);
    found.map_or_else(|| value.to_owned(), |(_, label)| label.to_string())
}
