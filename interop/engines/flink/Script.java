import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/** Runs a file of SQL statements in this process, as `sql-client.sh -f` does on a cluster. */
public class Script {
    /** Only the SQL client knows this statement. */
    private static final Pattern SET = Pattern.compile("SET '(.*)' = '(.*)'");

    public static void main(String[] arguments) throws Exception {
        Configuration local = new Configuration();
        local.setString("parallelism.default", "1");
        local.setString("rest.bind-address", "127.0.0.1");
        TableEnvironment tables = TableEnvironment.create(local);

        for (String statement : Files.readString(Path.of(arguments[0])).strip().split(";")) {
            Matcher set = SET.matcher(statement.strip());
            if (set.matches()) {
                tables.getConfig().set(set.group(1), set.group(2));
            } else {
                tables.executeSql(statement).await();
            }
        }
    }
}
