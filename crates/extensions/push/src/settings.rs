//! The `push.*` properties.

use base::settings::{Choice, Properties, StaticText};

/// Controls what push notifications contain. The app's provider can read their contents.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PushSettings {
    /// Controls whether push notifications (XEP-0357) include the message text, which the app's provider can read. The
    /// value "placeholder" sends "New message" instead. Some iOS apps show a notification immediately only if it
    /// contains text.
    #[property("push.message_text", "Text in push notifications")]
    #[effects(RevealsContent)]
    pub message_text: PushText,
    /// Adds the sender's JID to each push notification.
    #[property("push.sender", "Show the sender in push notifications")]
    #[effects(RevealsMetadata)]
    pub include_sender: bool,
}

/// The text that a push notification carries for the latest message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PushText {
    /// No text, in which case most iOS apps show nothing.
    None,
    /// The words "New message".
    #[default]
    Placeholder,
    /// The actual message body.
    Full,
}

impl Choice for PushText {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::None, "none", StaticText("No text")),
        (Self::Placeholder, "placeholder", StaticText("The words “New message”")),
        (Self::Full, "full", StaticText("Message text")),
    ];
}
