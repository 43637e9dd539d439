import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.io.Serializable;
import java.sql.Timestamp;
import java.util.AbstractList;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.function.Supplier;
import org.json.JSONObject;

/** Unregistered objects that a careless copy changes. Each shows its state in `toString`. */
final class Samples {
    private Samples() {}

    static List<Object> all() {
        Child child = new Child();
        child.inherited = 42;

        JSONObject json = new JSONObject().put("a", JSONObject.NULL).put("b", JSONObject.NULL);
        Supplier<String> nulls = new Supplier<>() {
            @Override
            public String get() {
                return json.isNull("a") + " " + json.isNull("b");
            }

            @Override
            public String toString() {
                return get();
            }
        };

        Order order = new Order(new UUID(1, 2), Priority.HIGH);
        Hooked hooked = new Hooked();
        hooked.inherited = 7;
        return List.of(child, new ArrayList<>(List.of(child)), nulls, order, Priority.HIGH, new Page(7, List.of(order)),
                new Details(), hooked);
    }

    static final class Details {
        private final Timestamp time = Timestamp.valueOf("2026-01-01 10:00:00.123456");
        private final Locale locale = Locale.forLanguageTag("sr-Latn-RS");
        private final List<Order> orders = Arrays.asList(new Order(new UUID(3, 4), Priority.HIGH));

        @Override
        public String toString() {
            return time + " " + locale.toLanguageTag() + " " + orders;
        }
    }

    static final class Hooked extends Parent implements Serializable {
        private static final long serialVersionUID = 1;

        private transient String label = "hooked ";

        private void writeObject(ObjectOutputStream out) throws IOException {
            out.writeInt(inherited);
        }

        private void readObject(ObjectInputStream in) throws IOException {
            inherited = in.readInt();
            label = "hooked ";
        }

        @Override
        public String toString() {
            return label + inherited;
        }
    }

    static class Parent {
        int inherited;
    }

    static final class Child extends Parent implements Serializable {
        private static final long serialVersionUID = 1;

        @Override
        public String toString() {
            return "child " + inherited;
        }
    }

    static final class Priority implements Serializable {
        static final Priority HIGH = new Priority("high");
        private static final long serialVersionUID = 1;

        private final String name;

        private Priority(String name) {
            this.name = name;
        }

        @Override
        public String toString() {
            return name + " " + (this == HIGH);
        }
    }

    static final class Order {
        private final UUID id;
        private final Priority priority;

        Order(UUID id, Priority priority) {
            this.id = id;
            this.priority = priority;
        }

        @Override
        public String toString() {
            return id + " " + priority;
        }
    }

    public static final class Page extends AbstractList<Order> {
        private final int number;
        private final List<Order> orders;

        Page(int number, List<Order> orders) {
            this.number = number;
            this.orders = orders;
        }

        @Override
        public Order get(int index) {
            return orders.get(index);
        }

        @Override
        public int size() {
            return orders.size();
        }

        @Override
        public String toString() {
            return "page " + number + orders;
        }
    }

    /** Has no faithful copy: its hook does not restore the inherited field, and a copy of the fields lacks the label. */
    static final class Forgetful extends Parent implements Serializable {
        private static final long serialVersionUID = 1;

        private transient String label = "forgetful";

        Forgetful(int number) {
            inherited = number;
        }

        private void readObject(ObjectInputStream in) {
            label = "forgetful";
        }
    }

    /** Has no faithful copy: Java serialization refuses its elements, and the JDK hides its storage. */
    static final class Batch extends ArrayList<Order> {
        private static final long serialVersionUID = 1;

        final int number;

        Batch(int number) {
            this.number = number;
            add(new Order(new UUID(1, 2), Priority.HIGH));
        }
    }
}
