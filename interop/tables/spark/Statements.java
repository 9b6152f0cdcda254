import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.spark.sql.SparkSession;

/** Runs one Spark SQL statement for each line of input. Prints its rows as a JSON array, or "error: CAUSE". */
public final class Statements {
    public static void main(String[] arguments) throws Exception {
        SparkSession spark = SparkSession.builder().getOrCreate();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String statement = input.readLine(); statement != null; statement = input.readLine()) {
            try {
                System.out.println("[" + String.join(",", spark.sql(statement).toJSON().collectAsList()) + "]");
            } catch (Exception error) {
                error.printStackTrace();
                System.out.println("error: " + error.toString().replace('\n', ' '));
            }
        }
        spark.stop();
    }
}
