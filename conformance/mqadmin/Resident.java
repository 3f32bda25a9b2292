import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Properties;
import java.util.Timer;
import java.util.TimerTask;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Runs a series of mqadmin commands in one process, because starting a JVM takes longer than most commands.
 * Each line of stdin is a command line with tab-separated arguments. The output of each command is followed
 * by {@link #DONE} on its own line. If a command exits the process, the caller starts a new one.
 */
public final class Resident {
    private static final String DONE = "\u0004";
    private static final int LOOK_EVERY_MS = 20;

    private Resident() {
    }

    public static void main(String[] args) throws Exception {
        Thread verbs = Thread.currentThread();
        Timer hurry = new Timer("hurry", true);
        hurry.schedule(new TimerTask() {
            @Override
            public void run() {
                hurryEnd(verbs);
            }
        }, 0, LOOK_EVERY_MS);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            forgetVerbs();
            // The -n option is stored in the system properties, so restore them after each command.
            Properties properties = (Properties) System.getProperties().clone();
            try {
                MQAdminStartup.main(line.split("\t", -1));
            } catch (Throwable error) {
                // This error would have terminated a standalone mqadmin process.
                error.printStackTrace();
            }
            System.setProperties(properties);
            System.out.flush();
            System.err.flush();
            // The command's output may not end with a newline.
            System.out.println(DONE);
            System.out.flush();
        }
        // Some commands leave threads running.
        Runtime.getRuntime().halt(0);
    }

    /**
     * At the end of most commands, mqadmin joins a thread that only checks for shutdown every 3 s. This
     * interrupts that thread once the command is waiting for it.
     */
    private static void hurryEnd(Thread verbs) {
        for (StackTraceElement frame : verbs.getStackTrace()) {
            if (frame.getClassName().endsWith(".ServiceThread") && frame.getMethodName().equals("shutdown")) {
                wakeEventThreads();
                return;
            }
        }
    }

    private static void wakeEventThreads() {
        for (Thread thread : Thread.getAllStackTraces().keySet()) {
            if (thread.getName().startsWith("NettyEventExecutor")) {
                thread.interrupt();
            }
        }
    }

    /**
     * Discards the command objects, which hold on to their producers and consumers. mqadmin creates new ones
     * on each run.
     */
    private static void forgetVerbs() throws IllegalAccessException {
        for (Field field : MQAdminStartup.class.getDeclaredFields()) {
            if (List.class.isAssignableFrom(field.getType())) {
                field.setAccessible(true);
                ((List<?>) field.get(null)).clear();
            }
        }
    }
}
