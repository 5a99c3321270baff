import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;
import org.jivesoftware.smack.XMPPException.XMPPErrorException;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smack.packet.Presence;
import org.jivesoftware.smack.packet.StanzaError.Condition;
import org.jivesoftware.smack.tcp.XMPPTCPConnection;
import org.jivesoftware.smackx.bookmarks.BookmarkManager;
import org.jivesoftware.smackx.bytestreams.ibb.packet.Data;
import org.jivesoftware.smackx.bytestreams.socks5.Socks5Proxy;
import org.jivesoftware.smackx.disco.ServiceDiscoveryManager;
import org.jivesoftware.smackx.disco.packet.DiscoverInfo;
import org.jivesoftware.smackx.disco.packet.DiscoverItems;
import org.jivesoftware.smackx.filetransfer.FileTransferListener;
import org.jivesoftware.smackx.filetransfer.FileTransferManager;
import org.jivesoftware.smackx.filetransfer.FileTransferNegotiator;
import org.jivesoftware.smackx.filetransfer.FileTransferRequest;
import org.jivesoftware.smackx.muc.MultiUserChat;
import org.jivesoftware.smackx.muc.MultiUserChatManager;
import org.jivesoftware.smackx.muc.packet.MUCUser;
import org.jivesoftware.smackx.privacy.PrivacyListManager;
import org.jivesoftware.smackx.privacy.packet.PrivacyItem;
import org.jivesoftware.smackx.search.ReportedData;
import org.jivesoftware.smackx.search.UserSearchManager;
import org.jivesoftware.smackx.sharedgroups.SharedGroupManager;
import org.jivesoftware.smackx.vcardtemp.VCardManager;
import org.jivesoftware.smackx.vcardtemp.packet.VCard;
import org.jivesoftware.smackx.xdata.form.FillableForm;
import org.jxmpp.jid.DomainBareJid;
import org.jxmpp.jid.EntityBareJid;
import org.jxmpp.jid.Jid;
import org.jxmpp.jid.impl.JidCreate;
import org.jxmpp.jid.parts.Resourcepart;

/**
 * Reproduces the Smack calls made by the Spark desktop client. All steps run even if one fails.
 * Juliet and Romeo are strangers until the last step. Juliet is in the shared group Capulets.
 */
public final class Spark {
    private static Session juliet;
    private static Session romeo;

    public static void main(String[] arguments) throws Exception {
        XMPPTCPConnection.setUseStreamManagementDefault(false);
        // Simulate a firewall that prevents direct connections between the clients.
        Socks5Proxy.setLocalSocks5ProxyEnabled(false);
        juliet = new Session("juliet").goOnline();
        romeo = new Session("romeo").goOnline();
        List<Boolean> results = List.of(
                Session.step("ask for the shared groups", Spark::askForSharedGroups),
                Session.step("search for people", Spark::searchForPeople),
                Session.step("send a file by the proxy", () -> sendFile(false)),
                Session.step("send a file in-band", () -> sendFile(true)),
                Session.step("create a room, enter it, change the nickname and leave", Spark::useRoom),
                Session.step("leave a room that is not configured yet", Spark::leaveNewRoom),
                Session.step("be refused as a moderator", Spark::exceedRights),
                Session.step("become invisible", Spark::becomeInvisible));
        System.exit(results.contains(false) ? 1 : 0);
    }

    private static void askForSharedGroups() throws Exception {
        Session.checkEqual(SharedGroupManager.getSharedGroups(juliet.connection), List.of("Capulets"), "her groups");
        Session.checkEqual(SharedGroupManager.getSharedGroups(romeo.connection), List.of(), "his groups");
    }

    private static void searchForPeople() throws Exception {
        VCardManager cards = VCardManager.getInstanceFor(juliet.connection);
        VCard card = cards.loadVCard();
        card.setFirstName("Juliet");
        card.setLastName("Capulet");
        card.setEmailHome("rose@verona.example");
        cards.saveVCard(card);

        DomainBareJid service = findSearchService();
        UserSearchManager search = UserSearchManager.getInstanceFor(romeo.connection);
        List<String> found = new ArrayList<>();
        for (String text : List.of("juliet capulet", "rose@*", "rom", "tybalt")) {
            ReportedData table = search.search(searchForm(service, text), service);
            // Spark reads the JID by the label of the first column.
            String first = table.getColumns().get(0).getLabel();
            table.getRows().forEach(row -> found.add(text + ": " + row.getValues(first) + row.getValues("Name")));
        }
        List<String> expected = List.of(
                "juliet capulet: [juliet@localhost][Juliet Capulet]",
                "rose@*: [juliet@localhost][Juliet Capulet]",
                "rom: [romeo@localhost][]");
        Session.checkEqual(found, expected, "the people found");
        VCard shown = VCardManager.getInstanceFor(romeo.connection).loadVCard(juliet.jid);
        Session.checkEqual(shown.getLastName(), "Capulet", "the profile of somebody who was found");
    }

    private static FillableForm searchForm(DomainBareJid service, String text) throws Exception {
        FillableForm form = UserSearchManager.getInstanceFor(romeo.connection).getSearchForm(service).getFillableForm();
        for (String box : List.of("Username", "Name", "Email")) {
            form.setAnswer(box, true);
        }
        form.setAnswer("search", text);
        return form;
    }

    private static DomainBareJid findSearchService() throws Exception {
        ServiceDiscoveryManager discovery = ServiceDiscoveryManager.getInstanceFor(romeo.connection);
        for (DiscoverItems.Item item : discovery.discoverItems(romeo.connection.getXMPPServiceDomain()).getItems()) {
            DiscoverInfo info = discovery.discoverInfo(item.getEntityID());
            if (info.containsFeature("jabber:iq:search") && info.hasIdentity("directory", "user")) {
                return item.getEntityID().asDomainBareJid();
            }
        }
        throw new AssertionError("the server lists no directory of users");
    }

    private static void sendFile(boolean isInBand) throws Exception {
        FileTransferNegotiator.IBB_ONLY = isInBand;
        byte[] content = new byte[100_000];
        new Random(1).nextBytes(content);
        Path file = Files.write(Path.of(System.getenv("SCRATCH"), "letter.bin"), content);
        AtomicInteger blocks = new AtomicInteger();
        romeo.connection.addStanzaSendingListener(stanza -> blocks.incrementAndGet(), stanza -> stanza instanceof Data);

        CompletableFuture<FileTransferRequest> offer = new CompletableFuture<>();
        FileTransferListener listener = offer::complete;
        FileTransferManager.getInstanceFor(juliet.connection).addFileTransferListener(listener);
        FileTransferManager.getInstanceFor(romeo.connection)
                .createOutgoingFileTransfer(juliet.connection.getUser())
                .sendFile(file.toFile(), "A letter");
        // Let the sender close the stream. If both sides race to close it, one gets an error.
        InputStream stream = offer.get(Session.TIMEOUT_MILLIS, TimeUnit.MILLISECONDS).accept().receiveFile();
        Session.checkEqual(Arrays.equals(stream.readAllBytes(), content), true, "the file is whole");
        Session.checkEqual(blocks.get() > 0, isInBand, "it was sent in-band");
    }

    private static void useRoom() throws Exception {
        MultiUserChat hers = room(juliet, "garden");
        hers.create(nickname("juliet"));
        FillableForm form = hers.getConfigurationForm().getFillableForm();
        form.setAnswer("muc#roomconfig_passwordprotectedroom", true);
        form.setAnswer("muc#roomconfig_roomsecret", "lark");
        form.setAnswer("muc#roomconfig_roomname", "The garden");
        form.setAnswer("muc#roomconfig_roomdesc", "At night");
        form.setAnswer("muc#roomconfig_persistentroom", true);
        form.setAnswer("muc#roomconfig_roomowners", List.of(juliet.jid.toString()));
        hers.sendConfigurationForm(form);
        hers.changeSubject("Names");
        hers.invite(romeo.jid, "Come in");
        Predicate<Message> invites = it -> MUCUser.from(it) != null && MUCUser.from(it).getInvite() != null;
        romeo.expect(Message.class, invites, "the invitation");

        MultiUserChatManager rooms = MultiUserChatManager.getInstanceFor(romeo.connection);
        EntityBareJid jid = hers.getRoom();
        Session.checkEqual(rooms.getRoomsHostedBy(jid.asDomainBareJid()).get(jid).getName(), "The garden", "its name");
        Session.checkEqual(rooms.getRoomInfo(jid).isPasswordProtected(), true, "it has a password");
        BookmarkManager bookmarks = BookmarkManager.getBookmarkManager(romeo.connection);
        bookmarks.addBookmarkedConference("The garden", jid, true, nickname("romeo"), "lark");
        Session.checkEqual(bookmarks.getBookmarkedConferences().get(0).getPassword(), "lark", "the bookmark");

        MultiUserChat his = room(romeo, "garden");
        his.join(nickname("romeo"), "lark");
        Presence entered = romeo.expectPresence(JidCreate.fullFrom(jid, nickname("romeo")), Presence.Type.available);
        Session.checkEqual(MUCUser.from(entered).getStatus().toString(), "[110]", "the status codes of entering");
        his.changeNickname(nickname("no Montague"));
        Jid renamed = JidCreate.fullFrom(jid, nickname("no Montague"));
        juliet.expectPresence(renamed, Presence.Type.available);
        his.sendMessage("Call me but love.");
        Session.checkEqual(juliet.expectMessage("Call me but love.").getFrom(), renamed, "the sender");
        his.leave();
        juliet.expectPresence(renamed, Presence.Type.unavailable);

        hers.banUser(JidCreate.bareFrom("tybalt@" + Session.DOMAIN), "No swords");
        Predicate<Message> hasItem = it -> MUCUser.from(it) != null && MUCUser.from(it).getItem() != null;
        Message notice = juliet.expect(Message.class, hasItem, "the notice of a ban");
        Session.checkEqual(MUCUser.from(notice).getItem().getJid(), hers.getOutcasts().get(0).getJid(), "the outcast");
        hers.destroy("It is day", null);
    }

    private static void leaveNewRoom() throws Exception {
        MultiUserChat room = room(romeo, "orchard");
        room.create(nickname("romeo"));
        room.leave();
    }

    private static void exceedRights() throws Exception {
        MultiUserChat hers = room(juliet, "hall");
        MultiUserChat his = room(romeo, "hall");
        hers.create(nickname("juliet")).makeInstant();
        his.join(nickname("romeo"));
        hers.grantModerator(nickname("romeo"));
        Session.checkEqual(refusal(() -> his.kickParticipant(nickname("juliet"), null)), Condition.not_allowed, "kick");
        Session.checkEqual(refusal(() -> his.revokeVoice(nickname("juliet"))), Condition.not_allowed, "her voice");
        hers.grantAdmin(romeo.jid);
        Session.checkEqual(refusal(() -> his.banUser(romeo.jid, null)), Condition.conflict, "his own ban");
    }

    private static void becomeInvisible() throws Exception {
        romeo.sendPresence(juliet.jid, Presence.Type.subscribe);
        juliet.expectPresence(romeo.jid, Presence.Type.subscribe);
        juliet.sendPresence(romeo.jid, Presence.Type.subscribed);
        romeo.expectPresence(juliet.jid, Presence.Type.available);

        PrivacyListManager lists = PrivacyListManager.getInstanceFor(juliet.connection);
        PrivacyItem rule = new PrivacyItem(false, 1);
        rule.setFilterPresenceOut(true);
        juliet.sendPresence(null, Presence.Type.unavailable);
        romeo.expectPresence(juliet.jid, Presence.Type.unavailable);
        romeo.takeFrom(juliet.jid);
        lists.createPrivacyList("invisible", List.of(rule));
        lists.setActiveListName("invisible");
        juliet.sendPresence(null, Presence.Type.available);
        juliet.sendMessage(romeo.jid, "Can you see me?");
        romeo.expectMessage("Can you see me?");
        Session.checkEqual(romeo.takeFrom(juliet.jid), List.of(), "presence before her message");
        romeo.sendMessage(juliet.jid, "No.");
        juliet.expectMessage("No.");

        Session.checkEqual(lists.getActiveListName(), "invisible", "the active list");
        lists.declineActiveList();
        romeo.expectPresence(juliet.jid, Presence.Type.available);
    }

    private static MultiUserChat room(Session user, String name) throws Exception {
        MultiUserChatManager rooms = MultiUserChatManager.getInstanceFor(user.connection);
        return rooms.getMultiUserChat(JidCreate.entityBareFrom(name + "@" + rooms.getMucServiceDomains().get(0)));
    }

    private static Resourcepart nickname(String text) {
        return Resourcepart.fromOrThrowUnchecked(text);
    }

    /** Returns the request's stanza error condition, or null if it succeeds. */
    private static Condition refusal(Session.Step request) throws Exception {
        try {
            request.run();
            return null;
        } catch (XMPPErrorException error) {
            return error.getStanzaError().getCondition();
        }
    }
}
