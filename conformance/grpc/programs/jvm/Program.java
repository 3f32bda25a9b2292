import com.google.gson.Gson;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;

/** The command loop that all Java programs share. The README of the suite defines the protocol. */
abstract class Program {
    static final Map<String, Object> DONE = Map.of();

    final Map<String, AutoCloseable> clients = new ConcurrentHashMap<>();
    final AtomicLong lastDelivery = new AtomicLong();

    private final Map<Long, CompletableFuture<Fields>> verdicts = new ConcurrentHashMap<>();
    private final PrintStream out = new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);
    private final Gson gson = new Gson();

    /** Runs one command and returns the fields of its reply. Subclasses add commands. */
    Map<String, Object> execute(String op, Fields command) throws Exception {
        switch (op) {
            case "close":
                clients.remove(command.text("client")).close();
                return DONE;
            case "settle":
                verdicts.remove(command.number("delivery")).complete(command);
                return DONE;
            default:
                throw new UnsupportedOperationException(op);
        }
    }

    /** Runs commands until standard input ends, and then exits. */
    final void serve() throws IOException {
        // Keeps the libraries' logs from being interleaved with replies.
        System.setOut(System.err);
        ExecutorService pool = Executors.newCachedThreadPool();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Fields command = new Fields(JsonParser.parseString(line).getAsJsonObject());
            pool.execute(() -> reply(command));
        }
        Runtime.getRuntime().halt(0);
    }

    final Map<String, Object> register(Fields command, AutoCloseable client) {
        clients.put(command.text("client"), client);
        return DONE;
    }

    final <T> T client(Fields command, Class<T> type) {
        return type.cast(clients.get(command.text("client")));
    }

    /** Reports a push consumer's message, and waits for the `settle` command. */
    final Fields deliver(String client, Map<String, Object> message) {
        CompletableFuture<Fields> verdict = new CompletableFuture<>();
        verdicts.put((Long) message.get("delivery"), verdict);
        write(Map.of("event", "message", "client", client, "message", message));
        return verdict.join();
    }

    final void write(Map<String, Object> line) {
        out.println(gson.toJson(line));
    }

    private void reply(Fields command) {
        Map<String, Object> reply = new HashMap<>();
        try {
            reply.putAll(execute(command.text("op"), command));
        } catch (Throwable error) {
            StringJoiner causes = new StringJoiner(": ");
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                causes.add(cause.toString());
            }
            reply.put("error", causes.toString());
        }
        reply.put("id", command.number("id"));
        write(reply);
    }
}
