//! Settings of push notifications.

use base::settings::{Choice, Properties, StaticText};

/// Contents of push notifications. The provider of the client's app can read them.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PushSettings {
    /// The app's provider can read this text (XEP-0357). Some iOS apps show a notification right away only if it
    /// contains text. The value placeholder sends "New message".
    #[property("push.message_text", "Text in push notifications")]
    #[effects(RevealsContent)]
    pub message_text: PushText,
    /// Adds the sender's address to each push notification.
    #[property("push.sender", "Show the sender in push notifications")]
    #[effects(RevealsMetadata)]
    pub has_sender: bool,
}

/// Text of the last message in a push notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PushText {
    /// No text. Most apps for iOS then show nothing.
    None,
    /// The words "New message".
    #[default]
    Placeholder,
    /// The text of the message.
    Full,
}

impl Choice for PushText {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::None, "none", StaticText("No text")),
        (Self::Placeholder, "placeholder", StaticText("The words “New message”")),
        (Self::Full, "full", StaticText("Text of the message")),
    ];
}
