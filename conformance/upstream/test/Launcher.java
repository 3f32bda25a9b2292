import java.io.PrintStream;
import java.util.Arrays;
import java.util.Set;
import org.junit.runner.Description;
import org.junit.runner.JUnitCore;
import org.junit.runner.Request;
import org.junit.runner.Runner;
import org.junit.runner.notification.Failure;
import org.junit.runner.notification.RunListener;

/** Runs JUnit 4 tests one after another. `junit.py` describes the arguments and the result lines. */
public final class Launcher extends RunListener {
    private final PrintStream results;
    private boolean hasFailed;

    private Launcher(PrintStream results) {
        this.results = results;
    }

    public static void main(String[] args) throws Exception {
        Launcher listener = new Launcher(new PrintStream(args[0], "UTF-8"));
        Set<String> excluded = Set.of(args[1].split(","));
        JUnitCore junit = new JUnitCore();
        junit.addListener(listener);
        for (String selector : Arrays.copyOfRange(args, 2, args.length)) {
            Class<?> testClass = Class.forName(selector.split("#")[0], false, Launcher.class.getClassLoader());
            Runner runner = Request.aClass(testClass).getRunner();
            if (runner.getDescription().getChildren().isEmpty()) {
                // The whole class is marked @Ignore.
                junit.run(runner);
            }
            for (Description test : runner.getDescription().getChildren()) {
                String name = nameOf(test);
                if (excluded.contains(name)) {
                    listener.report("excluded", name, "");
                } else if (!selector.contains("#") || selector.equals(name)) {
                    junit.run(Request.aClass(testClass).filterWith(test));
                }
            }
        }
        listener.report("end", "", "");
        // The tests leave clients running.
        Runtime.getRuntime().halt(0);
    }

    @Override
    public void testStarted(Description test) {
        hasFailed = false;
    }

    @Override
    public void testFailure(Failure failure) {
        hasFailed = true;
        failure.getException().printStackTrace();
        report("failed", nameOf(failure.getDescription()), failure.getException().toString());
    }

    @Override
    public void testAssumptionFailure(Failure failure) {
        testFailure(failure);
    }

    @Override
    public void testFinished(Description test) {
        if (!hasFailed) {
            report("passed", nameOf(test), "");
        }
    }

    @Override
    public void testIgnored(Description test) {
        report("disabled", nameOf(test), "");
    }

    private static String nameOf(Description test) {
        return test.getClassName() + (test.getMethodName() == null ? "" : "#" + test.getMethodName());
    }

    private void report(String outcome, String name, String detail) {
        results.println(outcome + "\t" + name + "\t" + detail.replaceAll("\\s+", " "));
    }
}
