//! Testing the outgoing email configuration.

use transport::mail::MailError;

use crate::operation::prelude::*;

/// Send a test email and wait for the mail server to accept it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct TestMail {
    /// Recipient's email address, such as alice@example.org.
    pub address: String,
}

impl Operation for TestMail {
    const NAME: &str = "mail.test";
    const ROUTE: Route = Route::post("/mail/test").body("MailTest");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.address))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let text = "This is a test email from your chat server. Its email settings are working.\n";
        let sent = cx.mailer.send(&[self.address], "Test email", text).await;
        sent.map_err(|error| OpsError::Rejected(error.text().on_node(cx.node_name())))
    }
}

impl Command for TestMail {
    fn print(&self, (): &()) -> Printout {
        format!("the mail server accepted a test email to {}", self.address).into()
    }
}

impl From<MailError> for OpsError {
    fn from(error: MailError) -> Self {
        Self::Rejected(error.text())
    }
}
