import java.io.FileInputStream;
import java.io.InputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * The part of a client that does not depend on the Smack version. It records incoming stanzas as text: "SENDER: BODY" for
 * a message, and "TYPE from SENDER" for presence.
 */
abstract class Session {
    static final String DOMAIN = System.getenv("XMPP_DOMAIN");
    static final String HOST = System.getenv("XMPP_HOST");
    static final int PORT = Integer.parseInt(System.getenv("XMPP_PORT"));
    static final boolean USES_TLS = !System.getenv("XMPP_SECURITY").equals("none");
    static final String RESOURCE = "Smack";
    /** Timeout for one expected event. */
    static final int TIMEOUT_MILLIS = 20_000;

    final String name;
    private final List<String> events = new ArrayList<>();

    /** A test step, which fails by throwing. */
    interface Step {
        void run() throws Exception;
    }

    Session(String name) {
        this.name = name;
    }

    /** Connects without sending presence. Returns whether the server accepted the password. */
    abstract boolean logIn(String password) throws Exception;

    abstract void sendPresence() throws Exception;

    abstract void send(String to, String body) throws Exception;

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

    /** Logs in with the account's password, without sending presence. */
    static Client loggedIn(String name) throws Exception {
        Client client = new Client(name);
        String password = System.getenv(name.toUpperCase(Locale.ROOT) + "_PASSWORD");
        checkEqual(client.logIn(password), true, "whether " + name + " logged in");
        return client;
    }

    /** Logs in and waits for the server to echo initial presence. */
    static Client online(String name) throws Exception {
        Client client = loggedIn(name);
        client.sendPresence();
        client.expect("available from " + client.fullJid());
        return client;
    }

    /** Returns a trust store that contains only the server's certificate. */
    static KeyStore trustStore() throws Exception {
        KeyStore store = KeyStore.getInstance("jks");
        store.load(null, null);
        try (InputStream file = new FileInputStream(System.getenv("XMPP_CERTIFICATE"))) {
            store.setCertificateEntry("server", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        return store;
    }

    static SSLContext tlsContext() throws Exception {
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(trustStore());
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, factory.getTrustManagers(), null);
        return context;
    }

    String fullJid() {
        return name + "@" + DOMAIN + "/" + RESOURCE;
    }

    /** Waits until the server has processed everything sent so far. A message to oneself acts as the barrier. */
    void flush() throws Exception {
        send(fullJid(), "flush");
        expect(fullJid() + ": flush");
    }

    /** Waits for an event and removes it from the record. */
    synchronized void expect(String event) throws InterruptedException {
        long deadline = System.nanoTime() / 1_000_000 + TIMEOUT_MILLIS;
        while (!events.remove(event)) {
            long left = deadline - System.nanoTime() / 1_000_000;
            if (left <= 0) {
                throw new AssertionError(name + " waited for \"" + event + "\" and received " + events);
            }
            wait(left);
        }
    }

    /** Returns the recorded events that start with the prefix. */
    synchronized List<String> received(String prefix) {
        return events.stream().filter(event -> event.startsWith(prefix)).toList();
    }

    synchronized void recordMessage(Object from, String body) {
        if (body != null) {
            events.add(from + ": " + body);
            notifyAll();
        }
    }

    synchronized void recordPresence(Object from, Object type) {
        events.add(type + " from " + from);
        notifyAll();
    }
}
