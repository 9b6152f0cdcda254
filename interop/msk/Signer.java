// Signs with AWS's libraries and static keys, and makes no request. Each line of the input gets one line of output.
// Its fields, separated by tabs, are a kind, the key id, the secret, the session token, the region, and further ones.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Clock;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.List;
import java.util.Map;
import javax.security.auth.callback.Callback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import software.amazon.awssdk.auth.credentials.AwsCredentials;
import software.amazon.awssdk.auth.credentials.SystemPropertyCredentialsProvider;
import software.amazon.awssdk.auth.signer.Aws4Signer;
import software.amazon.awssdk.auth.signer.params.Aws4SignerParams;
import software.amazon.awssdk.http.SdkHttpFullRequest;
import software.amazon.awssdk.http.SdkHttpMethod;
import software.amazon.awssdk.regions.Region;
import software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler;
import software.amazon.msk.auth.iam.internals.AWS4SignedPayloadGenerator;
import software.amazon.msk.auth.iam.internals.AuthenticationRequestParams;

public class Signer {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("aws.disableEc2Metadata", "true");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null;) {
            String[] fields = line.split("\t", -1);
            System.setProperty("aws.accessKeyId", fields[1]);
            System.setProperty("aws.secretAccessKey", fields[2]);
            System.setProperty("aws.sessionToken", fields[3]);
            System.setProperty("aws.region", fields[4]);
            AwsCredentials credentials = SystemPropertyCredentialsProvider.create().resolveCredentials();
            System.out.println(switch (fields[0]) {
                case "AWS_MSK_IAM" -> payload(credentials, fields[5]);
                case "OAUTHBEARER" -> token();
                default -> authorization(credentials, fields[4], fields[5], Instant.parse(fields[6]), fields[7]);
            });
        }
    }

    static String payload(AwsCredentials credentials, String host) throws Exception {
        AuthenticationRequestParams request = AuthenticationRequestParams.create(host, credentials, "agent");
        return new String(new AWS4SignedPayloadGenerator().signedPayload(request), StandardCharsets.UTF_8);
    }

    static String token() throws Exception {
        IAMOAuthBearerLoginCallbackHandler handler = new IAMOAuthBearerLoginCallbackHandler();
        handler.configure(Map.of(), "OAUTHBEARER", List.of());
        OAuthBearerTokenCallback callback = new OAuthBearerTokenCallback();
        handler.handle(new Callback[] {callback});
        handler.close();
        return callback.token().value();
    }

    /** The header of a request to STS. */
    static String authorization(AwsCredentials credentials, String region, String url, Instant time, String form) {
        SdkHttpFullRequest request = SdkHttpFullRequest.builder().method(SdkHttpMethod.POST).uri(URI.create(url))
            .putHeader("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
            .contentStreamProvider(() -> new ByteArrayInputStream(form.getBytes(StandardCharsets.UTF_8))).build();
        Aws4SignerParams parameters = Aws4SignerParams.builder().awsCredentials(credentials).signingName("sts")
            .signingRegion(Region.of(region)).signingClockOverride(Clock.fixed(time, ZoneOffset.UTC)).build();
        return Aws4Signer.create().sign(request, parameters).firstMatchingHeader("Authorization").get();
    }
}
