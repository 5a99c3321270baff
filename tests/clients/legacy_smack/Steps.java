import java.util.List;

/** Interoperability test for the Smack versions that apps written for Openfire embed. Each version has its own Client. */
public final class Steps {
    private static final String JULIET = "juliet@" + Session.DOMAIN;
    private static final String ROMEO = "romeo@" + Session.DOMAIN;
    private static final String ROOM = "balcony@conference." + Session.DOMAIN;

    private static Client juliet;
    private static Client romeo;

    public static void main(String[] arguments) {
        if (!Session.step("log in", Steps::logIn)) {
            System.exit(1);
        }

        // A failed step does not stop the run, so that the output lists every incompatibility.
        boolean isOk = Session.step("a wrong password is refused", Steps::expectRefusal);
        isOk &= Session.step("add a contact", Steps::addContact);
        isOk &= Session.step("chat both ways", Steps::chat);
        isOk &= Session.step("a contact without a vCard has an empty one", Steps::loadMissingVcard);
        isOk &= Session.step("a contact's vCard is readable", Steps::loadVcard);
        isOk &= Session.step("user search finds a nickname", Steps::search);
        isOk &= Session.step("a room has history, live messages and readable errors", Steps::useRoom);
        isOk &= Session.step("purged offline messages are not delivered again", Steps::purgeOffline);
        System.exit(isOk ? 0 : 1);
    }

    private static void logIn() throws Exception {
        juliet = Client.online("juliet");
        romeo = Client.online("romeo");
        Session.checkEqual(juliet.isEncrypted(), Session.USES_TLS, "whether the stream is encrypted");
    }

    private static void expectRefusal() throws Exception {
        Session.checkEqual(new Client("romeo").logIn("not his"), false, "whether the login succeeded");
    }

    private static void addContact() throws Exception {
        // Both clients approve subscription requests automatically.
        romeo.addContact(JULIET, "Juliet", "Friends");
        romeo.expect("available from " + JULIET + "/" + Session.RESOURCE);
        juliet.addContact(ROMEO, "Romeo", "Montagues");
        juliet.expect("available from " + ROMEO + "/" + Session.RESOURCE);

        // A new connection shows what the server stored, rather than what Smack remembers.
        logOutRomeo();
        romeo = Client.online("romeo");
        Session.checkEqual(romeo.describeContact(JULIET), "Juliet in Friends: both", "the roster entry");
    }

    private static void chat() throws Exception {
        romeo.send(JULIET, "Shall I speak at this? 🌹 <&>");
        juliet.expect(romeo.fullJid() + ": Shall I speak at this? 🌹 <&>");
        juliet.send(romeo.fullJid(), "Ay me!");
        romeo.expect(juliet.fullJid() + ": Ay me!");
    }

    private static void loadMissingVcard() throws Exception {
        Session.checkEqual(romeo.loadNickname(JULIET), null, "the nickname");
    }

    private static void loadVcard() throws Exception {
        juliet.saveNickname("Ladybird");
        Session.checkEqual(romeo.loadNickname(JULIET), "Ladybird", "the nickname");
    }

    private static void search() throws Exception {
        Session.checkEqual(romeo.search("search." + Session.DOMAIN, "Ladyb"), List.of(JULIET), "the results");
    }

    private static void useRoom() throws Exception {
        juliet.createRoom(ROOM, "Jule", "nightingale");
        juliet.say("Wherefore art thou?");
        juliet.expect(ROOM + "/Jule: Wherefore art thou?");

        romeo.expectJoinError(ROOM, "Romeo", "lark", 401, "not-authorized");
        romeo.expectJoinError(ROOM, "Jule", "nightingale", 409, "conflict");

        romeo.joinRoom(ROOM, "Romeo", "nightingale");
        romeo.expect(ROOM + "/Jule: Wherefore art thou?");
        juliet.expect("available from " + ROOM + "/Romeo");
        romeo.say("I take thee at thy word");
        juliet.expect(ROOM + "/Romeo: I take thee at thy word");
    }

    private static void purgeOffline() throws Exception {
        logOutRomeo();
        juliet.send(ROMEO, "Good night!");
        juliet.send(ROMEO, "Parting is such sweet sorrow");
        juliet.flush();

        // XEP-0013: fetch the messages before initial presence would deliver them.
        romeo = Client.loggedIn("romeo");
        Session.checkEqual(romeo.fetchOffline(), List.of("Good night!", "Parting is such sweet sorrow"), "the messages");
        romeo.purgeOffline();
        romeo.disconnect();

        romeo = Client.online("romeo");
        romeo.flush();
        Session.checkEqual(romeo.received(juliet.fullJid() + ": "), List.of(), "the messages at the next login");
    }

    private static void logOutRomeo() throws Exception {
        String jid = romeo.fullJid();
        romeo.disconnect();
        juliet.expect("unavailable from " + jid);
    }
}
