import java.io.File;
import java.io.FileOutputStream;
import java.io.OutputStream;
import java.util.ArrayList;
import java.util.List;
import org.jivesoftware.smack.ConnectionConfiguration;
import org.jivesoftware.smack.ConnectionConfiguration.SecurityMode;
import org.jivesoftware.smack.RosterEntry;
import org.jivesoftware.smack.SmackConfiguration;
import org.jivesoftware.smack.XMPPConnection;
import org.jivesoftware.smack.XMPPException;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smack.packet.Packet;
import org.jivesoftware.smack.packet.Presence;
import org.jivesoftware.smackx.Form;
import org.jivesoftware.smackx.OfflineMessageManager;
import org.jivesoftware.smackx.muc.MultiUserChat;
import org.jivesoftware.smackx.packet.VCard;
import org.jivesoftware.smackx.search.UserSearchManager;

/** A client on Smack 3.2. */
final class Client extends Session {
    private final XMPPConnection connection;
    private MultiUserChat room;

    Client(String name) throws Exception {
        super(name);
        SmackConfiguration.setPacketReplyTimeout(TIMEOUT_MILLIS);
        SmackConfiguration.setLocalSocks5ProxyEnabled(false);
        ConnectionConfiguration settings = new ConnectionConfiguration(HOST, PORT, DOMAIN);
        settings.setSecurityMode(USES_TLS ? SecurityMode.required : SecurityMode.disabled);
        settings.setSendPresence(false);
        settings.setReconnectionAllowed(false);

        // This version reads its trust store only from a file, and verifies nothing by default.
        File trustFile = new File(System.getenv("SCRATCH"), "trust.jks");
        try (OutputStream file = new FileOutputStream(trustFile)) {
            trustStore().store(file, settings.getTruststorePassword().toCharArray());
        }
        settings.setTruststorePath(trustFile.getPath());
        settings.setVerifyRootCAEnabled(true);
        settings.setExpiredCertificatesCheckEnabled(true);
        connection = new XMPPConnection(settings);
    }

    @Override
    boolean logIn(String password) throws Exception {
        connection.connect();
        connection.addPacketListener(this::record, null);
        try {
            connection.login(name, password, RESOURCE);
        } catch (XMPPException refusal) {
            // This version reports a SASL failure only as text.
            if (refusal.getMessage().matches("SASL authentication.* failed.*")) {
                return false;
            }
            throw refusal;
        }
        return true;
    }

    boolean isEncrypted() {
        return connection.isSecureConnection();
    }

    @Override
    void sendPresence() {
        connection.sendPacket(new Presence(Presence.Type.available));
    }

    @Override
    void send(String to, String body) {
        Message message = new Message(to, Message.Type.chat);
        message.setBody(body);
        connection.sendPacket(message);
    }

    void addContact(String jid, String name, String group) throws Exception {
        connection.getRoster().createEntry(jid, name, new String[] {group});
    }

    String describeContact(String jid) {
        RosterEntry entry = connection.getRoster().getEntry(jid);
        return entry.getName() + " in " + entry.getGroups().iterator().next().getName() + ": " + entry.getType();
    }

    void saveNickname(String nickname) throws Exception {
        VCard vcard = new VCard();
        vcard.setNickName(nickname);
        vcard.save(connection);
    }

    String loadNickname(String jid) throws Exception {
        VCard vcard = new VCard();
        vcard.load(connection, jid);
        return vcard.getNickName();
    }

    List<String> search(String service, String term) throws Exception {
        UserSearchManager manager = new UserSearchManager(connection);
        Form form = manager.getSearchForm(service).createAnswerForm();
        form.setAnswer("search", term);
        form.setAnswer("Name", true);

        List<String> jids = new ArrayList<>();
        manager.getSearchResults(form, service)
                .getRows()
                .forEachRemaining(row -> jids.add(row.getValues("jid").next().toString()));
        return jids;
    }

    void createRoom(String jid, String nickname, String password) throws Exception {
        room = new MultiUserChat(connection, jid);
        room.create(nickname);
        Form form = room.getConfigurationForm().createAnswerForm();
        form.setAnswer("muc#roomconfig_passwordprotectedroom", true);
        form.setAnswer("muc#roomconfig_roomsecret", password);
        room.sendConfigurationForm(form);
    }

    void joinRoom(String jid, String nickname, String password) throws Exception {
        room = new MultiUserChat(connection, jid);
        room.join(nickname, password);
    }

    /** Apps on this version tell errors apart by their legacy code (XEP-0086), which requires Openfire compatibility. */
    void expectJoinError(String jid, String nickname, String password, int code, String condition) throws Exception {
        try {
            joinRoom(jid, nickname, password);
            throw new AssertionError("joined despite " + condition);
        } catch (XMPPException refusal) {
            checkEqual(refusal.getXMPPError().getCondition(), condition, "the error condition");
            int expected = System.getenv("OPENFIRE_COMPAT") != null ? code : -1;
            checkEqual(refusal.getXMPPError().getCode(), expected, "the error code");
        }
    }

    void say(String body) throws Exception {
        room.sendMessage(body);
    }

    List<String> fetchOffline() throws Exception {
        OfflineMessageManager offline = new OfflineMessageManager(connection);
        List<String> bodies = new ArrayList<>();
        offline.getMessages().forEachRemaining(message -> bodies.add(message.getBody()));
        checkEqual(offline.getMessageCount(), bodies.size(), "the number of offline messages");
        return bodies;
    }

    void purgeOffline() throws Exception {
        new OfflineMessageManager(connection).deleteMessages();
    }

    void disconnect() {
        connection.disconnect();
    }

    private void record(Packet packet) {
        if (packet instanceof Message message) {
            recordMessage(message.getFrom(), message.getBody());
        } else if (packet instanceof Presence presence) {
            recordPresence(presence.getFrom(), presence.getType());
        }
    }
}
