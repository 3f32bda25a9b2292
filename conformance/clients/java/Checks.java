import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * Base class for roles that run a list of checks. It prints a line per check and can wait for a condition.
 */
abstract class Checks {
    static final long WITHIN_S = 90;
    private static final long LOOK_EVERY_MS = 50;

    /** A check, which fails by throwing any exception. */
    interface Check {
        void run() throws Exception;
    }

    static void check(String name, Check check) {
        try {
            check.run();
            Client.say("CHECK", name, "ok");
        } catch (Exception | AssertionError error) {
            Client.say("CHECK", name, Client.oneLine(error));
        }
    }

    static void expect(boolean holds, String what) {
        if (!holds) {
            throw new AssertionError(what);
        }
    }

    static void await(String what, BooleanSupplier condition) throws InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (!condition.getAsBoolean()) {
            expect(System.nanoTime() < deadline, "waited " + WITHIN_S + " s for " + what);
            TimeUnit.MILLISECONDS.sleep(LOOK_EVERY_MS);
        }
    }

    /** Asks the suite to kill the leader now. The suite restarts it afterwards. */
    static void killLeader() {
        Client.say("KILL");
    }
}
