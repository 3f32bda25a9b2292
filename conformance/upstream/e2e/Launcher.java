import java.io.PrintStream;
import java.util.Arrays;
import java.util.Set;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.ClassSource;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs JUnit 5 tests. `junit.py` describes the arguments and the result lines. */
public final class Launcher implements TestExecutionListener {
    private final PrintStream results;

    private Launcher(PrintStream results) {
        this.results = results;
    }

    public static void main(String[] args) throws Exception {
        Launcher listener = new Launcher(new PrintStream(args[0], "UTF-8"));
        Set<String> excluded = Set.of(args[1].split(","));
        LauncherDiscoveryRequestBuilder request = LauncherDiscoveryRequestBuilder.request();
        for (String test : Arrays.copyOfRange(args, 2, args.length)) {
            request.selectors(test.contains("#") ? DiscoverySelectors.selectMethod(test) : DiscoverySelectors.selectClass(test));
        }
        request.filters((PostDiscoveryFilter) test -> {
            String name = nameOf(test.getSource().orElse(null));
            if (excluded.contains(name)) {
                listener.report("excluded", name, "");
            }
            return FilterResult.includedIf(!excluded.contains(name));
        });
        LauncherFactory.create().execute(request.build(), listener);
        listener.report("end", "", "");
        // The tests leave clients running.
        Runtime.getRuntime().halt(0);
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        report("disabled", nameOf(test.getSource().orElse(null)), "");
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        String name = nameOf(test.getSource().orElse(null));
        if (result.getStatus() != TestExecutionResult.Status.SUCCESSFUL) {
            result.getThrowable().ifPresent(Throwable::printStackTrace);
            report("failed", name, result.getThrowable().map(Throwable::toString).orElse(""));
        } else if (test.isTest()) {
            report("passed", name, "");
        }
    }

    private static String nameOf(TestSource source) {
        if (source instanceof MethodSource) {
            return ((MethodSource) source).getClassName() + "#" + ((MethodSource) source).getMethodName();
        }
        return source instanceof ClassSource ? ((ClassSource) source).getClassName() : "JUnit";
    }

    private synchronized void report(String outcome, String name, String detail) {
        results.println(outcome + "\t" + name + "\t" + detail.replaceAll("\\s+", " "));
    }
}
