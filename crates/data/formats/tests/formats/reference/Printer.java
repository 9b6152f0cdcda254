import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.PrintStream;
import org.apache.avro.Schema;

/** Reads one schema a line. Prints it as Avro does, or an empty line if Avro rejects it. */
public class Printer {
    public static void main(String[] arguments) throws IOException {
        var output = new PrintStream(System.out, true, UTF_8);
        for (String line : new String(System.in.readAllBytes(), UTF_8).split("\n")) {
            try {
                output.println(new Schema.Parser().parse(line));
            } catch (RuntimeException error) {
                output.println();
            }
        }
    }
}
