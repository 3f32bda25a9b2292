"""Users and what they may do. A group keeps them once, and the tool writes them to each of its addresses."""

from verb import CLUSTER, Verb, both, on_leader, rows, says, says_not

from .words import FIVE

USER = "AdminReports"
SUBJECT = f"User:{USER}"

ACCESS_VERBS = [
    Verb("createUser", ["createUser", "-c", CLUSTER, "-u", USER, "-p", "secret", "-t", "Normal"],
         rows(r"^create user to .* success", 3), versions=FIVE),
    Verb("createUser, there already", on_leader("createUser", "-u", USER, "-p", "other", "-t", "Normal"), versions=FIVE,
         refused="CODE: 16  DESC: The user is existed"),
    Verb("createUser, blank", on_leader("createUser", "-u", " ", "-p", "other", "-t", "Normal"), versions=FIVE,
         refused="CODE: 29  DESC: The username is blank"),
    Verb("createUser, no password", on_leader("createUser", "-u", "AdminX", "-p", " ", "-t", "Normal"), versions=FIVE,
         refused="CODE: 16  DESC: password can not be blank"),
    Verb("getUser", ["getUser", "-c", CLUSTER, "-u", USER], says(USER, "secret", "Normal", "enable"), versions=FIVE),
    Verb("getUser, absent", on_leader("getUser", "-u", "AdminNobody"), says_not("AdminNobody"), versions=FIVE),
    Verb("updateUser", ["updateUser", "-c", CLUSTER, "-u", USER, "-p", "changed"],
         rows(r"^update user to .* success", 3), versions=FIVE),
    Verb("updateUser, absent", on_leader("updateUser", "-u", "AdminNobody", "-p", "x"), versions=FIVE,
         refused="CODE: 16  DESC: The user is not exist"),
    Verb("listUser", on_leader("listUser", "-f", "Admin"), says(USER, "changed"), versions=FIVE),
    Verb("copyUser", lambda story: ["copyUser", "-f", story.leader(), "-t", story.follower(), "-u", USER],
         says(f"copy user of {USER}"), versions=FIVE),
    Verb("createAcl", ["createAcl", "-c", CLUSTER, "-s", SUBJECT, "-r", "Topic:Admin*,Group:*", "-a", "Pub,Sub", "-i",
                       "127.0.0.1,10.0.0.0/8", "-d", "Allow"], rows(r"^create acl to .* success", 3), versions=FIVE),
    Verb("createAcl, absent user",
         on_leader("createAcl", "-s", "User:AdminNobody", "-r", "Topic:*", "-a", "Pub", "-d", "Allow"), versions=FIVE,
         refused="CODE: 16  DESC: The subject of User:AdminNobody is not exist."),
    Verb("createAcl, bad resource", on_leader("createAcl", "-s", SUBJECT, "-r", "Foo:x", "-a", "Pub", "-d", "Allow"),
         versions=FIVE, refused="CODE: 16  DESC: The resource is null."),
    Verb("createAcl, bad address",
         on_leader("createAcl", "-s", SUBJECT, "-r", "Topic:x", "-a", "Pub", "-i", "10.0.0", "-d", "Allow"), versions=FIVE,
         refused="CODE: 16  DESC: The source ip is invalid."),
    Verb("getAcl", ["getAcl", "-c", CLUSTER, "-s", SUBJECT],
         says("Custom", "Topic:Admin*", "Group:*", "[Pub, Sub]", "10.0.0.0/8", "Allow"), versions=FIVE),
    Verb("updateAcl", ["updateAcl", "-c", CLUSTER, "-s", SUBJECT, "-r", "Topic:Admin*", "-a", "Sub", "-d", "Deny"],
         rows(r"^update acl to .* success", 3), versions=FIVE),
    Verb("listAcl", on_leader("listAcl", "-r", "Topic:"), both(says("Topic:Admin*", "[Sub]", "Deny"), says_not("Group:*")),
         versions=FIVE),
    Verb("copyAcl", lambda story: ["copyAcl", "-f", story.leader(), "-t", story.follower(), "-s", SUBJECT],
         says(f"copy acl of {SUBJECT}"), versions=FIVE),
    Verb("deleteAcl, one resource", ["deleteAcl", "-c", CLUSTER, "-s", SUBJECT, "-r", "Group:*"],
         rows(r"^delete acl to .* success", 3), versions=FIVE),
    Verb("deleteAcl", on_leader("deleteAcl", "-s", SUBJECT), says("success"), versions=FIVE),
    Verb("deleteUser", ["deleteUser", "-c", CLUSTER, "-u", USER], rows(r"^delete user to .* success", 3), versions=FIVE),
]
