// Encrypts through the local agent, which fails over between zones, and prints the ciphertext in base64.
// The JDK has no JSON parser. In an application, use your JSON library instead of the pattern below.
//
// usage: TWINKEEP_TOKEN_FILE=FILE java Encrypt.java KEY TEXT

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.regex.Pattern;

public class Encrypt {
    static final String AGENT = System.getenv().getOrDefault("AGENT_URL", "http://127.0.0.1:7110");
    static final HttpClient CLIENT =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).build();

    static String call(String method, String json) throws IOException, InterruptedException {
        var token = Files.readString(Path.of(System.getenv("TWINKEEP_TOKEN_FILE"))).strip();
        var request = HttpRequest.newBuilder(URI.create(AGENT + "/v1/" + method))
                .header("Content-Type", "application/json")
                .header("Authorization", "Bearer " + token)
                .timeout(Duration.ofSeconds(15))
                .POST(HttpRequest.BodyPublishers.ofString(json))
                .build();
        var response = CLIENT.send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException(response.statusCode() + ": " + response.body());
        }
        return response.body();
    }

    public static void main(String[] args) throws Exception {
        if (args.length != 2 || !args[0].matches("[\\w./-]+")) {
            throw new IllegalArgumentException("usage: Encrypt KEY TEXT");
        }
        var plaintext = Base64.getEncoder().encodeToString(args[1].getBytes(StandardCharsets.UTF_8));
        var response = call("Encrypt", "{\"keyId\": \"%s\", \"plaintext\": \"%s\"}".formatted(args[0], plaintext));
        var ciphertext = Pattern.compile("\"ciphertext\":\\s*\"([^\"]+)\"").matcher(response);
        System.out.println(ciphertext.results().findFirst().orElseThrow().group(1));
    }
}
