import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.opensearch.common.settings.Settings;
import org.opensearch.env.Environment;
import org.opensearch.node.Node;
import org.opensearch.transport.Netty4Plugin;

/** Runs one OpenSearch node in the current folder. The arguments are its HTTP port and its transport port. */
public class SearchNode extends Node {
  // Only a subclass can load a plugin from the class path.
  private SearchNode(Settings settings) {
    super(new Environment(settings, null), List.of(Netty4Plugin.class), true);
  }

  public static void main(String[] args) throws Exception {
    Settings settings =
        Settings.builder()
            .put("path.home", System.getProperty("user.dir"))
            .put("node.name", "test")
            .put("discovery.type", "single-node")
            .put("network.host", "127.0.0.1")
            .put("http.port", args[0])
            .put("transport.port", args[1])
            // A nearly full disk would make the indexes read-only.
            .put("cluster.routing.allocation.disk.threshold_enabled", false)
            .build();

    new SearchNode(settings).start();
    new CountDownLatch(1).await();
  }
}
