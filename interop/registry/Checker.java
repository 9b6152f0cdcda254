import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.SchemaCompatibility.SchemaCompatibilityType;

/** Reads lines with an old and a new schema, separated by a tab. Prints "invalid", or the backward and forward verdicts. */
public class Checker {
    public static void main(String[] arguments) {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        input.lines().map(line -> line.split("\t")).forEach(pair -> System.out.println(judge(pair[0], pair[1])));
    }

    static String judge(String oldText, String newText) {
        Schema older, newer;
        try {
            older = new Schema.Parser().parse(oldText);
            newer = new Schema.Parser().parse(newText);
        } catch (RuntimeException error) {
            return "invalid";
        }
        return reads(newer, older) + " " + reads(older, newer);
    }

    static boolean reads(Schema reader, Schema writer) {
        return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType() == SchemaCompatibilityType.COMPATIBLE;
    }
}
