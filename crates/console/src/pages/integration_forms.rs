//! The forms for webhooks, feeds, hooks and rules. A field has the name that it has in the REST API.

use serde_json::{Map, Value};

use crate::{
    fields::{Choice, Fields},
    language::Label,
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
    ("mask", Label("Replace the words and links by asterisks")),
    ("allow", Label("Allow, whatever later rules say")),
];

const TYPES: Options = &[
    ("account.*", Label("Accounts")),
    ("session.*", Label("Logins and logouts")),
    ("message.sent", Label("All messages between users")),
    ("message.offline", Label("Messages for users who are offline")),
    ("room.*", Label("Chat rooms and their messages")),
    ("report.*", Label("Reports")),
    ("file.*", Label("Files")),
    ("operation.*", Label("Operations of administrators")),
    ("cluster.*", Label("Members of the cluster")),
    ("server.*", Label("Starts of servers")),
];

pub(super) const ADDRESS: &[Field] = &[field("url", Label("Address of the program"), Input::Line)];

pub(super) const SUBSCRIPTION: &[Field] = &[
    field("types", Label("Events"), Input::Ticks(TYPES)),
    field(
        "addresses",
        Label("Only those about"),
        Input::Lines(Label("Accounts, rooms or domains, one on each line. Empty: all.")),
    ),
    field(
        "texts",
        Label("With the texts of messages (only owners can allow this)"),
        Input::Flag,
    ),
];

pub(super) const WEBHOOK: &[Field] = &[
    field("batch", Label("Most events in one request"), Input::Number),
    field("paused", Label("Paused: the events wait"), Input::Flag),
];

pub(super) const CONDITIONS: &[Field] = &[
    field("actions", Label("Applies to"), Input::Ticks(ACTIONS)),
    field(
        "from",
        Label("Sender"),
        Input::Lines(Label(
            "One on each line: an address, a domain, group:NAME@HOST, local or remote. A ! before one makes it an exception. Empty: anybody.",
        )),
    ),
    field(
        "to",
        Label("Recipient or room"),
        Input::Lines(Label("In the same form. Empty: any.")),
    ),
    field(
        "words",
        Label("Words"),
        Input::Lines(Label(
            "Words or phrases, one on each line. With * at an end, it may be part of a longer word. Empty: any text.",
        )),
    ),
    field("links", Label("Also texts with a link"), Input::Flag),
    field(
        "allowed_links",
        Label("Allowed links"),
        Input::Lines(Label("Domains whose links do not count, one on each line.")),
    ),
    field(
        "networks",
        Label("Networks"),
        Input::Lines(Label(
            "Only for logins and registrations. One on each line, such as 10.0.0.0/8 or !10.0.0.0/8. Empty: any.",
        )),
    ),
];

pub(super) const HOOK: &[Field] = &[
    field("timeout_ms", Label("Time for the answer (milliseconds)"), Input::Number),
    field(
        "on_failure",
        Label("Without a valid answer in time"),
        Input::Select(&[("allow", Label("Allow")), ("refuse", Label("Refuse"))]),
    ),
    field("paused", Label("Paused: the program is not asked"), Input::Flag),
];

pub(super) const RULE: &[Field] = &[
    field("effect", Label("Effect"), Input::Select(EFFECTS)),
    field("text", Label("Explanation for a user who is refused"), Input::Line),
    field(
        "order",
        Label("Place among the rules; the lowest comes first"),
        Input::Number,
    ),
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
    offered
        .chain(others.map(|value| (value.clone(), value.clone())))
        .map(choice)
        .collect()
}

/// The label of an option.
pub(super) fn label_of(options: Options, value: &str) -> String {
    let found = options.iter().find(|(known, _)| *known == value);
    found.map_or_else(|| value.to_owned(), |(_, label)| label.to_string())
}
