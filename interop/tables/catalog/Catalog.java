package org.apache.iceberg.rest;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.iceberg.Files;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.responses.ErrorResponse;

/**
 * Apache Iceberg's REST catalog on a loopback port. The arguments are the port and the warehouse directory.
 * Iceberg's code parses, validates and applies each request. Its routes are private to this package.
 */
public final class Catalog {
    public static void main(String[] arguments) throws IOException {
        var tables = new JdbcCatalog();
        tables.initialize("external", Map.of(
                "uri", "jdbc:sqlite:" + arguments[1] + ".sqlite",
                "warehouse", "file://" + arguments[1],
                "io-impl", LocalFiles.class.getName()));
        var adapter = new RESTCatalogAdapter(tables);
        var address = new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(arguments[0]));
        var server = HttpServer.create(address, 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                handle(adapter, exchange);
            }
        });
        server.start();
    }

    private static void handle(RESTCatalogAdapter adapter, HttpExchange exchange) throws IOException {
        var failure = new AtomicReference<ErrorResponse>();
        Object response;
        try {
            var method = HTTPRequest.HTTPMethod.valueOf(exchange.getRequestMethod());
            String path = exchange.getRequestURI().getRawPath().substring(1);
            String query = exchange.getRequestURI().getRawQuery();
            Route route = Route.from(method, path).first();
            byte[] bytes = exchange.getRequestBody().readAllBytes();
            Object body = route == Route.TOKENS ? RESTUtil.decodeFormData(new String(bytes, StandardCharsets.UTF_8))
                    : route.requestClass() == null ? null
                    : RESTObjectMapper.mapper().readValue(bytes, route.requestClass());
            Map<String, String> parameters = query == null ? Map.of() : RESTUtil.decodeFormData(query);
            var request = adapter.buildRequest(method, path, parameters, Map.of(), body);
            response = adapter.execute(request, route.responseClass(), failure::set, headers -> { });
        } catch (IOException | RuntimeException error) {
            failure.compareAndSet(null, ErrorResponse.builder().responseCode(400).withType("BadRequestException")
                    .withMessage(error.toString()).build());
            response = failure.get();
        }
        int status = failure.get() != null ? failure.get().code() : response == null ? 204 : 200;
        System.out.println(exchange.getRequestMethod() + " " + exchange.getRequestURI() + " " + status
                + (failure.get() == null ? "" : " " + failure.get().message()));
        boolean hasBody = response != null && !exchange.getRequestMethod().equals("HEAD");
        byte[] json = hasBody ? RESTObjectMapper.mapper().writeValueAsBytes(response) : new byte[0];
        exchange.getResponseHeaders().set("Content-Type", "application/json");
        exchange.sendResponseHeaders(status, hasBody ? json.length : -1);
        exchange.getResponseBody().write(json);
    }

    /** Reads and writes `file://` URLs without Hadoop. */
    public static final class LocalFiles implements FileIO {
        private static File file(String url) {
            return new File(url.replaceFirst("^file:(//)?", ""));
        }

        @Override
        public InputFile newInputFile(String url) {
            return Files.localInput(file(url));
        }

        @Override
        public OutputFile newOutputFile(String url) {
            return Files.localOutput(file(url));
        }

        @Override
        public void deleteFile(String url) {
            file(url).delete();
        }
    }
}
