// Tests the Openfire-compatible API with rest-api-client. Arguments: admin console port, password for `admin`.

import java.util.List;
import java.util.Map;
import java.util.Objects;
import javax.ws.rs.core.Response;
import org.igniterealtime.restclient.RestApiClient;
import org.igniterealtime.restclient.entity.*;

public class Steps {
    public static void main(String[] arguments) {
        int port = Integer.parseInt(arguments[0]);
        var api = new RestApiClient("http://127.0.0.1", port, new AuthenticationToken("admin", arguments[1]));

        var ann = new UserEntity("ann", "Ann <Archer>", "ann@mail.example", "pw");
        ann.setProperties(List.of(new UserProperty("team", "red")));
        status(api.createUser(ann), 201);
        same(api.getUser("ann").getName(), "Ann <Archer>");
        same(api.getUsers(Map.of("search", "an")).getUsers().get(0).getProperties().get(0).getValue(), "red");
        ann.setEmail("a@mail.example");
        status(api.updateUser(ann), 200);
        same(api.getUser("ann").getEmail(), "a@mail.example");
        status(api.lockoutUser("ann"), 201);
        status(api.unlockUser("ann"), 200);

        var contact = new RosterItemEntity("far@far.example", "Far", 1);
        contact.setGroups(List.of("A", "B"));
        status(api.addRosterEntry("ann", contact), 201);
        contact.setSubscriptionType(3);
        status(api.updateRosterEntry("ann", contact), 200);
        var stored = api.getRoster("ann").getRoster().get(0);
        same(List.of(stored.getSubscriptionType(), stored.getGroups()), List.of(3, List.of("A", "B")));
        status(api.deleteRosterEntry("ann", "far@far.example"), 200);

        status(api.createGroup(new GroupEntity("Sales", "they sell")), 201);
        status(api.addUserToGroups("ann", new UserGroupsEntity(List.of("Sales", "New"))), 201);
        status(api.deleteUserFromGroup("ann", "New"), 200);
        same(api.getUserGroups("ann").getGroupNames(), List.of("Sales"));
        status(api.updateGroup(new GroupEntity("Sales", "more", List.of("admin"), List.of("ann"))), 200);
        same(api.getGroup("Sales").getAdmins(), List.of("admin@localhost"));
        status(api.deleteGroup("New"), 200);
        same(api.getGroups().getGroups().size(), 1);

        var hall = new MUCRoomEntity("The Hall", "hall", "for all");
        hall.setPublicRoom(true);
        status(api.createChatRoom(hall), 201);
        status(api.addMember("hall", "ann"), 201);
        // The library cannot deserialize a room with an admin group, because its getter and setter do not match.
        status(api.addAdminGroup("hall", "Sales"), 201);
        status(api.deleteAdminGroup("hall", "Sales"), 200);
        hall = api.getChatRoom("hall");
        hall.setSubject("Welcome");
        status(api.updateChatRoom(hall), 200);
        hall = api.getChatRooms().getMucRooms().get(0);
        same(List.of(hall.getSubject(), hall.getMembers()), List.of("Welcome", List.of("ann@localhost")));
        Objects.requireNonNull(hall.getCreationDate());
        status(api.deleteMember("hall", "ann"), 200);
        Objects.requireNonNull(api.getChatRoomParticipants("hall"));
        status(api.deleteChatRoom("hall"), 200);

        status(api.createSystemProperty(new SystemProperty("our.colour", "red")), 201);
        status(api.updateSystemProperty(new SystemProperty("our.colour", "blue")), 200);
        same(api.getSystemProperty("our.colour").getValue(), "blue");
        same(api.getSystemProperties().getProperties().get(0).getKey(), "xmpp.domain");
        status(api.deleteSystemProperty("our.colour"), 200);
        Objects.requireNonNull(api.getSessions());
        status(api.deleteSessions("ann"), 200);

        // Non-administrators are denied access.
        status(new RestApiClient("http://127.0.0.1", port, new AuthenticationToken("ann", "pw")).deleteUser("admin"), 401);
        status(api.deleteUser("ann"), 200);
    }

    static void status(Response response, int expected) {
        if (response.getStatus() != expected) {
            throw new AssertionError(response.getStatus() + " " + response.readEntity(String.class));
        }
    }

    static void same(Object found, Object expected) {
        if (!expected.equals(found)) {
            throw new AssertionError(found + " is not " + expected);
        }
    }
}
