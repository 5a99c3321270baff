import java.util.List;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smackx.mam.MamManager;
import org.jivesoftware.smackx.mam.MamManager.MamQueryResult;
import org.jivesoftware.smackx.mam.element.MamPrefsIQ.DefaultBehavior;
import org.jxmpp.jid.Jid;
import org.jxmpp.jid.impl.JidCreate;

/** Reads message history with Smack 4.2, which speaks only urn:xmpp:mam:1 (XEP-0313, version 0.5). */
public final class History {
    private static final String ROOM = "balcony@conference." + Session.DOMAIN;

    private static Client juliet;
    private static Client romeo;
    private static MamManager archive;

    public static void main(String[] arguments) {
        if (!Session.step("chat", History::chat)) {
            System.exit(1);
        }

        boolean isOk = Session.step("the archive is advertised", History::discover);
        isOk &= Session.step("page forward through the history", History::pageForward);
        isOk &= Session.step("page backward through one conversation", History::pageBackward);
        isOk &= Session.step("read a room's history", History::readRoom);
        isOk &= Session.step("change the archiving preferences", History::changePreferences);
        System.exit(isOk ? 0 : 1);
    }

    private static void chat() throws Exception {
        juliet = Client.online("juliet");
        romeo = Client.online("romeo");
        archive = MamManager.getInstanceFor(romeo.connection);
        deliver(romeo, juliet, "one");
        deliver(juliet, romeo, "two 🌹");
        deliver(romeo, juliet, "three");
        deliver(romeo, romeo, "a note");
    }

    private static void discover() throws Exception {
        Session.checkEqual(archive.isSupported(), true, "whether the account supports mam:1");
    }

    private static void pageForward() throws Exception {
        MamQueryResult first = archive.queryArchive(3);
        Session.checkEqual(bodies(first), List.of("one", "two 🌹", "three"), "the first page");
        Session.checkEqual(first.mamFin.isComplete(), false, "whether the first page is the last");

        MamQueryResult second = archive.pageNext(first, 3);
        Session.checkEqual(bodies(second), List.of("a note"), "the second page");
        Session.checkEqual(second.mamFin.isComplete(), true, "whether the second page is the last");
    }

    private static void pageBackward() throws Exception {
        Jid contact = juliet.connection.getUser().asBareJid();
        MamQueryResult latest = archive.mostRecentPage(contact, 2);
        Session.checkEqual(bodies(latest), List.of("two 🌹", "three"), "the latest page");
        Session.checkEqual(bodies(archive.pagePrevious(latest, 2)), List.of("one"), "the page before it");
    }

    private static void readRoom() throws Exception {
        juliet.createRoom(ROOM, "Jule", "nightingale");
        juliet.say("Wherefore art thou?");
        juliet.expect(ROOM + "/Jule: Wherefore art thou?");
        romeo.joinRoom(ROOM, "Romeo", "nightingale");

        MamManager roomArchive = MamManager.getInstanceFor(romeo.connection, JidCreate.from(ROOM));
        Session.checkEqual(roomArchive.isSupported(), true, "whether the room supports mam:1");
        Session.checkEqual(bodies(roomArchive.queryArchive(10)), List.of("Wherefore art thou?"), "the history");
    }

    private static void changePreferences() throws Exception {
        archive.updateArchivingPreferences(List.of(), List.of(), DefaultBehavior.roster);
        DefaultBehavior stored = archive.retrieveArchivingPreferences().mamPrefs.getDefault();
        Session.checkEqual(stored, DefaultBehavior.roster, "the default");
    }

    private static void deliver(Client sender, Client recipient, String body) throws Exception {
        sender.send(recipient.fullJid(), body);
        recipient.expect(sender.fullJid() + ": " + body);
    }

    private static List<String> bodies(MamQueryResult page) {
        return page.forwardedMessages.stream()
                .map(forwarded -> ((Message) forwarded.getForwardedStanza()).getBody())
                .toList();
    }
}
