import com.sun.net.httpserver.HttpServer;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;

/** Runs informers of the fabric8 client in a pod. Answers at port 8080 with their objects, one on each line. */
class Agent {
    public static void main(String[] arguments) throws IOException {
        var client = new KubernetesClientBuilder().build();
        var pods = client.pods().inAnyNamespace().withField("spec.nodeName", System.getenv("NODE_NAME")).inform();
        var namespaces = client.namespaces().inform();
        var server = HttpServer.create(new InetSocketAddress(8080), 0);
        server.createContext("/", exchange -> {
            var objects = new ArrayList<Object>(pods.getStore().list());
            objects.addAll(namespaces.getStore().list());
            exchange.sendResponseHeaders(200, 0);
            try (var body = exchange.getResponseBody()) {
                for (var object : objects) {
                    var line = client.getKubernetesSerialization().asJson(object) + "\n";
                    body.write(line.getBytes(StandardCharsets.UTF_8));
                }
            }
        });
        server.start();
    }
}
