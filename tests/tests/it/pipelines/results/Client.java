import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.OffsetDateTime;
import java.util.Arrays;
import java.util.function.IntFunction;

/** Prints what pgJDBC gets from the server at the URL in the first argument. */
public class Client {
    public static void main(String[] args) throws SQLException {
        try (Connection connection = DriverManager.getConnection(args[0])) {
            OffsetDateTime since = OffsetDateTime.parse("2024-01-01T00:00:03Z");
            run(connection, "SELECT * FROM shop.customers WHERE id = ?", run -> new Object[] {run});
            run(connection, "SELECT id FROM shop.customers WHERE name = ?",
                    run -> new Object[] {"O'Neil \\ \u00e9 " + run});
            run(connection,
                    "SELECT vip, sum(credit) AS credit FROM shop.customers WHERE since > ? AND credit >= ?"
                            + " GROUP BY vip ORDER BY vip LIMIT ?",
                    run -> new Object[] {since, BigDecimal.valueOf(run, 1), run});

            // In a transaction, the driver fetches an answer in parts.
            connection.setAutoCommit(false);
            run(connection, "SELECT id FROM shop.customers WHERE id <= ? ORDER BY id", run -> new Object[] {run});
            connection.commit();
        }
    }

    /** From the fifth run, the driver uses a named statement. From the sixth, it asks for binary values. */
    private static void run(Connection connection, String sql, IntFunction<Object[]> parameters) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            statement.setFetchSize(2);
            for (int run = 1; run <= 7; run++) {
                Object[] values = parameters.apply(run);
                for (int index = 0; index < values.length; index++) {
                    statement.setObject(index + 1, values[index]);
                }

                try (ResultSet rows = statement.executeQuery()) {
                    while (rows.next()) {
                        Object[] row = new Object[rows.getMetaData().getColumnCount()];
                        for (int index = 0; index < row.length; index++) {
                            row[index] = rows.getObject(index + 1);
                        }
                        System.out.println(Arrays.deepToString(row));
                    }
                }
            }
        }
    }
}
