import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/** Runs a SQL script on an embedded or remote Flink cluster. Usage: {@code RunScript SCRIPT [KEY=VALUE]...} */
public final class RunScript {
    private RunScript() {}

    public static void main(String[] args) {
        var config = new Configuration();
        for (int i = 1; i < args.length; i++) {
            var setting = args[i].split("=", 2);
            config.setString(setting[0], setting[1]);
        }
        // Both paths call exit, so that Flink's threads cannot keep the process alive.
        try {
            var tables = TableEnvironment.create(config);
            for (var statement : Files.readString(Path.of(args[0])).split(";\n")) {
                tables.executeSql(statement).await();
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }
}
