// Applies Kafka's own name rules. The argument is the default realm, and the first line of the input has the principals.
// Each further line is a value of sasl.kerberos.principal.to.local.rules, and gets a line with their results.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

public class ShortNames {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        String[] principals = input.readLine().split("\t");
        for (String rules; (rules = input.readLine()) != null;) {
            KerberosShortNamer namer = KerberosShortNamer.fromUnparsedRules(arguments[0], List.of(rules.split(",")));
            List<String> results = new ArrayList<>();
            for (String principal : principals) {
                try {
                    results.add("User:" + namer.shortName(KerberosName.parse(principal)));
                } catch (Exception error) {
                    results.add("rejected");
                }
            }
            System.out.write((String.join("\t", results) + "\n").getBytes("UTF-8"));
        }
        System.out.flush();
    }
}
