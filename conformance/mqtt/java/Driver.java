import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Scanner;

/** Runs the commands on standard input, each a line of `NUMBER VERB ARGUMENTS`, and answers with ACK or FAIL. */
abstract class Driver {
    abstract void publish(String topic, byte[] payload) throws Exception;

    abstract void subscribe(String client, String filter, String mode) throws Exception;

    abstract void disconnect(String client) throws Exception;

    /** A message's payload is the number of the command that published it. */
    static void report(String client, String topic, byte[] payload) {
        System.out.println("RECV " + new String(payload, UTF_8) + " " + client + " " + topic);
    }

    void run() {
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            try {
                switch (words[1]) {
                    case "publish" -> publish(words[2], words[0].getBytes(UTF_8));
                    case "subscribe" -> subscribe(words[2], words[3], words[4]);
                    case "disconnect" -> disconnect(words[2]);
                    default -> throw new IllegalArgumentException(words[1]);
                }
                System.out.println("ACK " + words[0]);
            } catch (Exception error) {
                System.out.println("FAIL " + words[0] + " " + error);
            }
        }
        System.exit(0);
    }
}
