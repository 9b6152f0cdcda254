// Runs Apache Kafka's client and Strimzi's validator for `originals.py`, one line of standard input at a time.
//
//   login <tab> FILE                  prints `ok` if an admin client with these properties reaches the cluster
//   validate <tab> JAAS <tab> TOKEN   prints the token's user, or `rejected`

import io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import javax.security.auth.callback.Callback;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.JaasContext;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;
import org.apache.kafka.common.utils.Utils;

public class Originals {
    static final Map<String, JaasServerOauthValidatorCallbackHandler> VALIDATORS = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null;) {
            String[] words = line.split("\t");
            System.out.println(words[0].equals("login") ? login(words[1]) : validate(words[1], words[2]));
        }
        System.exit(0);
    }

    static String login(String file) {
        try (Admin admin = Admin.create(Utils.loadProps(file))) {
            admin.describeCluster().clusterId().get();
            return "ok";
        } catch (Exception error) {
            error.printStackTrace();
            return "failed";
        }
    }

    static String validate(String jaas, String token) throws Exception {
        OAuthBearerValidatorCallback callback = new OAuthBearerValidatorCallback(token);
        try {
            VALIDATORS.computeIfAbsent(jaas, Originals::validator).handle(new Callback[] {callback});
            return callback.token().principalName();
        } catch (SaslAuthenticationException rejected) {
            return "rejected";
        }
    }

    static JaasServerOauthValidatorCallbackHandler validator(String jaas) {
        JaasContext context = JaasContext.loadClientContext(Map.of("sasl.jaas.config", new Password(jaas)));
        JaasServerOauthValidatorCallbackHandler handler = new JaasServerOauthValidatorCallbackHandler();
        handler.configure(Map.of(), "OAUTHBEARER", context.configurationEntries());
        return handler;
    }
}
