import java.util.Date;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smack.packet.Presence;
import org.jivesoftware.smack.packet.StanzaBuilder;
import org.jivesoftware.smack.roster.RosterEntry;
import org.jivesoftware.smack.roster.packet.RosterPacket.ItemType;
import org.jivesoftware.smack.sasl.SASLError;
import org.jivesoftware.smack.sasl.SASLErrorException;
import org.jivesoftware.smackx.delay.packet.DelayInformation;
import org.jivesoftware.smackx.iqregister.AccountManager;

/** Basic interoperability test for Smack. Stops at the first failing step and reports it. */
public final class Steps {
    /** Maximum age of an offline message's delay stamp: the message was sent moments ago. */
    private static final long STAMP_AGE_MILLIS = 300_000;

    private static Session juliet;
    private static Session romeo;

    public static void main(String[] arguments) {
        boolean isOk = Session.step("a wrong password is refused", () -> expectRefusal("romeo", "not his"))
                && Session.step("log in by SCRAM", Steps::logIn)
                && Session.step("add a contact", Steps::addContact)
                && Session.step("presence comes and goes", Steps::changePresence)
                && Session.step("chat both ways", Steps::chat)
                && Session.step("an offline message arrives with its stamp", Steps::sendOffline)
                && Session.step("change the password", Steps::changePassword)
                && Session.step("log out", Steps::logOut);
        System.exit(isOk ? 0 : 1);
    }

    private static void expectRefusal(String name, String password) throws Exception {
        Session session = new Session(name, password);
        try {
            session.goOnline();
            throw new AssertionError("a session started with a wrong password");
        } catch (SASLErrorException refusal) {
            Session.checkEqual(refusal.getSASLFailure().getSASLError(), SASLError.not_authorized, "the refusal");
        } finally {
            session.connection.instantShutdown();
        }
    }

    private static void logIn() throws Exception {
        juliet = new Session("juliet").goOnline();
        romeo = new Session("romeo").goOnline();
    }

    private static void addContact() throws Exception {
        romeo.roster().createItemAndRequestSubscription(juliet.jid, "Juliet", new String[] {"Friends"});
        juliet.expectPresence(romeo.jid, Presence.Type.subscribe);
        juliet.sendPresence(romeo.jid, Presence.Type.subscribed);
        juliet.sendPresence(romeo.jid, Presence.Type.subscribe);
        romeo.expectPresence(juliet.jid, Presence.Type.available);
        romeo.expectPresence(juliet.jid, Presence.Type.subscribe);
        romeo.sendPresence(juliet.jid, Presence.Type.subscribed);
        juliet.expectPresence(romeo.jid, Presence.Type.available);
    }

    private static void changePresence() throws Exception {
        romeo.connection.sendStanza(StanzaBuilder.buildPresence().setStatus("at the balcony").build());
        Presence seen = juliet.expectPresence(romeo.jid, Presence.Type.available);
        Session.checkEqual(seen.getStatus(), "at the balcony", "romeo's status");
        romeo.connection.disconnect();
        juliet.expectPresence(romeo.jid, Presence.Type.unavailable);
        romeo = new Session("romeo").goOnline();
        juliet.expectPresence(romeo.jid, Presence.Type.available);
        romeo.expectPresence(juliet.jid, Presence.Type.available);
        if (!romeo.roster().isLoaded()) {
            romeo.roster().reloadAndWait();
        }
        RosterEntry entry = romeo.roster().getEntry(juliet.jid);
        Session.checkEqual(entry.getType(), ItemType.both, "the subscription");
        Session.checkEqual(entry.getName() + " in " + entry.getGroups().get(0).getName(), "Juliet in Friends", "entry");
    }

    private static void chat() throws Exception {
        romeo.sendMessage(juliet.jid, "Shall I speak at this? 🌹 <&>");
        Message received = juliet.expectMessage("Shall I speak at this? 🌹 <&>");
        juliet.sendMessage(received.getFrom(), "Ay me!");
        Session.checkEqual(DelayInformation.from(romeo.expectMessage("Ay me!")), null, "the delay of a new message");
    }

    private static void sendOffline() throws Exception {
        romeo.connection.disconnect();
        juliet.expectPresence(romeo.jid, Presence.Type.unavailable);
        juliet.sendMessage(romeo.jid, "Good night, good night!");
        // Stanzas are processed in order, so a message to herself acts as a barrier.
        juliet.sendMessage(juliet.connection.getUser(), "sent");
        juliet.expectMessage("sent");
        romeo = new Session("romeo").goOnline();
        Date stamp = DelayInformation.from(romeo.expectMessage("Good night, good night!")).getStamp();
        if (Math.abs(System.currentTimeMillis() - stamp.getTime()) > STAMP_AGE_MILLIS) {
            throw new AssertionError("the delay stamp is " + stamp);
        }
    }

    private static void changePassword() throws Exception {
        AccountManager accounts = AccountManager.getInstance(juliet.connection);
        // Smack does not detect TLS provided by a socket factory.
        accounts.sensitiveOperationOverInsecureConnection(true);
        accounts.changePassword("a new one for the night");
        juliet.connection.disconnect();
        expectRefusal("juliet", Session.passwordOf("juliet"));
        juliet = new Session("juliet", "a new one for the night").goOnline();
        juliet.expectPresence(romeo.jid, Presence.Type.available);
    }

    private static void logOut() throws Exception {
        juliet.connection.disconnect();
        romeo.connection.disconnect();
    }
}
