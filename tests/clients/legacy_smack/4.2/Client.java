import java.net.InetAddress;
import java.util.List;
import org.jivesoftware.smack.ConnectionConfiguration.SecurityMode;
import org.jivesoftware.smack.SmackConfiguration;
import org.jivesoftware.smack.XMPPException.XMPPErrorException;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smack.packet.Presence;
import org.jivesoftware.smack.packet.Stanza;
import org.jivesoftware.smack.roster.Roster;
import org.jivesoftware.smack.roster.RosterEntry;
import org.jivesoftware.smack.sasl.SASLError;
import org.jivesoftware.smack.sasl.SASLErrorException;
import org.jivesoftware.smack.tcp.XMPPTCPConnection;
import org.jivesoftware.smack.tcp.XMPPTCPConnectionConfiguration;
import org.jivesoftware.smackx.muc.MultiUserChat;
import org.jivesoftware.smackx.muc.MultiUserChatManager;
import org.jivesoftware.smackx.offline.OfflineMessageManager;
import org.jivesoftware.smackx.search.UserSearchManager;
import org.jivesoftware.smackx.vcardtemp.VCardManager;
import org.jivesoftware.smackx.vcardtemp.packet.VCard;
import org.jivesoftware.smackx.xdata.Form;
import org.jxmpp.jid.impl.JidCreate;
import org.jxmpp.jid.parts.Resourcepart;

/** A client on Smack 4.2. */
final class Client extends Session {
    final XMPPTCPConnection connection;
    private MultiUserChat room;

    Client(String name) throws Exception {
        super(name);
        SmackConfiguration.setDefaultReplyTimeout(TIMEOUT_MILLIS);
        connection = new XMPPTCPConnection(XMPPTCPConnectionConfiguration.builder()
                .setXmppDomain(DOMAIN)
                .setHostAddress(InetAddress.getByName(HOST))
                .setPort(PORT)
                .setSecurityMode(USES_TLS ? SecurityMode.required : SecurityMode.disabled)
                .setCustomSSLContext(tlsContext())
                .setSendPresence(false)
                .build());
        connection.addSyncStanzaListener(this::record, null);
        Roster.getInstanceFor(connection).setSubscriptionMode(Roster.SubscriptionMode.accept_all);
    }

    @Override
    boolean logIn(String password) throws Exception {
        connection.connect();
        try {
            connection.login(name, password, Resourcepart.from(RESOURCE));
        } catch (SASLErrorException refusal) {
            checkEqual(refusal.getSASLFailure().getSASLError(), SASLError.not_authorized, "the refusal");
            return false;
        }
        Roster.getInstanceFor(connection).reloadAndWait();
        return true;
    }

    boolean isEncrypted() {
        return connection.isSecureConnection();
    }

    @Override
    void sendPresence() throws Exception {
        connection.sendStanza(new Presence(Presence.Type.available));
    }

    @Override
    void send(String to, String body) throws Exception {
        Message message = new Message(JidCreate.from(to), Message.Type.chat);
        message.setBody(body);
        connection.sendStanza(message);
    }

    void addContact(String jid, String name, String group) throws Exception {
        Roster.getInstanceFor(connection).createEntry(JidCreate.bareFrom(jid), name, new String[] {group});
    }

    String describeContact(String jid) throws Exception {
        RosterEntry entry = Roster.getInstanceFor(connection).getEntry(JidCreate.bareFrom(jid));
        return entry.getName() + " in " + entry.getGroups().get(0).getName() + ": " + entry.getType();
    }

    void saveNickname(String nickname) throws Exception {
        VCard vcard = new VCard();
        vcard.setNickName(nickname);
        VCardManager.getInstanceFor(connection).saveVCard(vcard);
    }

    String loadNickname(String jid) throws Exception {
        return VCardManager.getInstanceFor(connection).loadVCard(JidCreate.entityBareFrom(jid)).getNickName();
    }

    List<String> search(String service, String term) throws Exception {
        UserSearchManager manager = new UserSearchManager(connection);
        Form form = manager.getSearchForm(JidCreate.domainBareFrom(service)).createAnswerForm();
        form.setAnswer("search", term);
        form.setAnswer("Name", true);
        return manager.getSearchResults(form, JidCreate.domainBareFrom(service)).getRows().stream()
                .map(row -> row.getValues("jid").get(0))
                .toList();
    }

    void createRoom(String jid, String nickname, String password) throws Exception {
        room = MultiUserChatManager.getInstanceFor(connection).getMultiUserChat(JidCreate.entityBareFrom(jid));
        room.create(Resourcepart.from(nickname));
        Form form = room.getConfigurationForm().createAnswerForm();
        form.setAnswer("muc#roomconfig_passwordprotectedroom", true);
        form.setAnswer("muc#roomconfig_roomsecret", password);
        room.sendConfigurationForm(form);
    }

    void joinRoom(String jid, String nickname, String password) throws Exception {
        room = MultiUserChatManager.getInstanceFor(connection).getMultiUserChat(JidCreate.entityBareFrom(jid));
        room.join(Resourcepart.from(nickname), password);
    }

    /** This version ignores the legacy code. */
    void expectJoinError(String jid, String nickname, String password, int code, String condition) throws Exception {
        try {
            joinRoom(jid, nickname, password);
            throw new AssertionError("joined despite " + condition);
        } catch (XMPPErrorException refusal) {
            checkEqual(refusal.getXMPPError().getCondition().toString(), condition, "the error condition");
        }
    }

    void say(String body) throws Exception {
        room.sendMessage(body);
    }

    List<String> fetchOffline() throws Exception {
        OfflineMessageManager offline = new OfflineMessageManager(connection);
        List<String> bodies = offline.getMessages().stream().map(Message::getBody).toList();
        checkEqual(offline.getMessageCount(), bodies.size(), "the number of offline messages");
        return bodies;
    }

    void purgeOffline() throws Exception {
        new OfflineMessageManager(connection).deleteMessages();
    }

    void disconnect() {
        connection.disconnect();
    }

    private void record(Stanza stanza) {
        if (stanza instanceof Message message) {
            recordMessage(message.getFrom(), message.getBody());
        } else if (stanza instanceof Presence presence) {
            recordPresence(presence.getFrom(), presence.getType());
        }
    }
}
