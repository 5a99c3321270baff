import java.io.FileInputStream;
import java.io.InputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.Predicate;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.jivesoftware.smack.ConnectionConfiguration.SecurityMode;
import org.jivesoftware.smack.packet.Message;
import org.jivesoftware.smack.packet.Presence;
import org.jivesoftware.smack.packet.Stanza;
import org.jivesoftware.smack.packet.StanzaBuilder;
import org.jivesoftware.smack.roster.Roster;
import org.jivesoftware.smack.tcp.XMPPTCPConnection;
import org.jivesoftware.smack.tcp.XMPPTCPConnectionConfiguration;
import org.jxmpp.jid.EntityBareJid;
import org.jxmpp.jid.Jid;
import org.jxmpp.jid.impl.JidCreate;

/** Smack connection wrapper that lets tests wait for incoming stanzas. */
final class Session {
    static final String DOMAIN = System.getenv("XMPP_DOMAIN");
    /** Timeout for one expected event. */
    static final int TIMEOUT_MILLIS = 20_000;

    final XMPPTCPConnection connection;
    final EntityBareJid jid;
    private final List<Stanza> kept = new ArrayList<>();

    /** A test step, which fails by throwing. */
    interface Step {
        void run() throws Exception;
    }

    /** Runs a step and prints its result. Returns whether it succeeded. */
    static boolean step(String name, Step step) {
        try {
            step.run();
        } catch (Exception | AssertionError failure) {
            System.out.println("failed: " + name);
            failure.printStackTrace(System.out);
            return false;
        }
        System.out.println("ok: " + name);
        return true;
    }

    static void checkEqual(Object found, Object expected, String what) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError(what + ": expected " + expected + ", found " + found);
        }
    }

    /** Uses the account's initial password. */
    Session(String name) throws Exception {
        this(name, passwordOf(name));
    }

    /** Trusts only the server's certificate and leaves subscription requests to the test. */
    Session(String name, String password) throws Exception {
        X509TrustManager trust = trustInServer();
        XMPPTCPConnectionConfiguration.Builder settings = XMPPTCPConnectionConfiguration.builder()
                .setXmppDomain(DOMAIN)
                .setHost(System.getenv("XMPP_HOST"))
                .setPort(Integer.parseInt(System.getenv("XMPP_PORT")))
                .setUsernameAndPassword(name, password)
                .setResource("Spark")
                .setSecurityMode(SecurityMode.required)
                .setCustomX509TrustManager(trust);
        if (System.getenv("XMPP_SECURITY").equals("direct")) {
            SSLContext tls = SSLContext.getInstance("TLS");
            tls.init(null, new TrustManager[] {trust}, null);
            // SecurityMode applies only to STARTTLS, so it cannot be `required` with direct TLS.
            settings.setSocketFactory(tls.getSocketFactory()).setSecurityMode(SecurityMode.ifpossible);
        }
        jid = JidCreate.entityBareFrom(name + "@" + DOMAIN);
        connection = new XMPPTCPConnection(settings.build());
        connection.setReplyTimeout(TIMEOUT_MILLIS);
        connection.addSyncStanzaListener(this::keep, stanza -> stanza instanceof Message || stanza instanceof Presence);
        roster().setSubscriptionMode(Roster.SubscriptionMode.manual);
    }

    static String passwordOf(String name) {
        return System.getenv(name.toUpperCase(java.util.Locale.ROOT) + "_PASSWORD");
    }

    Roster roster() {
        return Roster.getInstanceFor(connection);
    }

    /** Logs in with SCRAM, fetches the roster and waits for the server to echo initial presence. */
    Session goOnline() throws Exception {
        connection.connect().login();
        if (!connection.getUsedSaslMechansism().startsWith("SCRAM-")) {
            throw new AssertionError("authenticated by " + connection.getUsedSaslMechansism());
        }
        expectPresence(connection.getUser(), Presence.Type.available);
        return this;
    }

    void sendPresence(Jid to, Presence.Type type) throws Exception {
        connection.sendStanza(StanzaBuilder.buildPresence().to(to).ofType(type).build());
    }

    void sendMessage(Jid to, String body) throws Exception {
        connection.sendStanza(StanzaBuilder.buildMessage().to(to).ofType(Message.Type.chat).setBody(body).build());
    }

    /** Waits for presence of the given type. A bare JID matches any of its resources. */
    Presence expectPresence(Jid sender, Presence.Type type) throws InterruptedException {
        Predicate<Presence> wanted = it -> it.getType() == type && sender.isParentOf(it.getFrom());
        return expect(Presence.class, wanted, "presence " + type + " from " + sender);
    }

    Message expectMessage(String body) throws InterruptedException {
        return expect(Message.class, it -> body.equals(it.getBody()), "the message " + body);
    }

    /** Waits for the first matching stanza and removes it from the buffer. */
    synchronized <T extends Stanza> T expect(Class<T> kind, Predicate<T> wanted, String what)
            throws InterruptedException {
        long deadline = System.nanoTime() / 1_000_000 + TIMEOUT_MILLIS;
        while (true) {
            for (int index = 0; index < kept.size(); index++) {
                if (kind.isInstance(kept.get(index)) && wanted.test(kind.cast(kept.get(index)))) {
                    return kind.cast(kept.remove(index));
                }
            }
            long left = deadline - System.nanoTime() / 1_000_000;
            if (left <= 0) {
                throw new AssertionError(jid + " waited for " + what + "; kept: " + kept);
            }
            wait(left);
        }
    }

    /** Removes and returns all buffered stanzas from a sender. */
    synchronized List<Stanza> takeFrom(Jid sender) {
        List<Stanza> taken = kept.stream()
                .filter(it -> it.getFrom() != null && sender.isParentOf(it.getFrom()))
                .toList();
        kept.removeAll(taken);
        return taken;
    }

    private synchronized void keep(Stanza stanza) {
        kept.add(stanza);
        notifyAll();
    }

    private static X509TrustManager trustInServer() throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream file = new FileInputStream(System.getenv("XMPP_CERTIFICATE"))) {
            store.setCertificateEntry("server", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return (X509TrustManager) factory.getTrustManagers()[0];
    }
}
