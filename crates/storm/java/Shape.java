package squall.storm;

import java.io.Externalizable;
import java.io.Serializable;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.apache.storm.utils.Utils;
import org.objenesis.ObjenesisHelper;

/** The facts about a class that decide how its objects can be copied. */
final class Shape {
    private static final Set<String> HOOKS = Set.of("writeObject", "readObject", "writeReplace", "readResolve");
    private static final ClassValue<Shape> SHAPES = new ClassValue<>() {
        @Override
        protected Shape computeValue(Class<?> type) {
            return new Shape(type);
        }
    };

    /** The fields to copy, in an order on which all JVMs agree. */
    final List<Field> fields = new ArrayList<>();
    /** Whether reflection can reach all state. The JDK hides that of its own classes. */
    final boolean isOpen;
    /** Whether the class needs Java serialization, because it has its own methods for it or is not open. */
    final boolean serializesItself;
    /** Whether the class is a collection with fields that a copy of its elements would lose. */
    final boolean isMoreThanCollection;

    private final Class<?> type;
    private final boolean hasTransient;
    /** Whether Java serialization skips a superclass that has state. */
    private final boolean skipsSuperclass;
    /** Whether only the class's own methods for Java serialization can copy it. They may save its inherited state too. */
    private final boolean needsHooks;
    /** An object whose inherited fields are as Java serialization would leave them. */
    private volatile Object blank;

    private Shape(Class<?> type) {
        this.type = type;
        boolean isSerializable = Serializable.class.isAssignableFrom(type);
        boolean hasHooks = Externalizable.class.isAssignableFrom(type);
        boolean isReachable = !type.isHidden();
        boolean anyTransient = false;
        boolean hasPlainSuperclass = false;

        for (Class<?> level = type; level != null; level = level.getSuperclass()) {
            hasHooks |= isSerializable && declaresHook(level);

            for (Field field : stateOf(level)) {
                boolean isTransient = Modifier.isTransient(field.getModifiers());
                anyTransient |= isTransient;
                hasPlainSuperclass |= !isTransient && !Serializable.class.isAssignableFrom(level);

                if (!field.trySetAccessible()) {
                    isReachable = false;
                } else if (!isTransient) {
                    fields.add(field);
                }
            }
        }

        isOpen = isReachable;
        hasTransient = anyTransient;
        serializesItself = isSerializable && (hasHooks || !isOpen);
        skipsSuperclass = isSerializable && hasPlainSuperclass && !isOfJdk(type);
        needsHooks = hasHooks && !isAllInFields();

        // The views that libraries return have neither of these, and their elements are all that matters.
        boolean isOwnType = Modifier.isPublic(type.getModifiers()) || hasDefaultConstructor(type);
        boolean isCollection = Collection.class.isAssignableFrom(type) || Map.class.isAssignableFrom(type);
        boolean hasOwnFields = fields.stream().anyMatch(field -> !field.isSynthetic() && !isOfJdk(field.getDeclaringClass()));
        boolean cachesViews = fields.stream().anyMatch(Shape::mayCacheView);
        isMoreThanCollection = isCollection && hasOwnFields && (!isOpen || isOwnType && !hasTransient && !cachesViews);
    }

    static Shape of(Class<?> type) {
        return SHAPES.get(type);
    }

    /** Returns true if a copy of the fields is complete. */
    boolean isAllInFields() {
        return isOpen && !hasTransient;
    }

    /** Returns true if Java serialization would reset a field that an object inherits. */
    boolean losesInheritedState(Object value) {
        if (!skipsSuperclass) {
            return false;
        }
        if (!isOpen && !needsHooks) {
            return true;
        }

        if (blank == null) {
            blank = ObjenesisHelper.newSerializableInstance(type.asSubclass(Serializable.class));
        }
        List<Field> atRisk = new ArrayList<>();
        for (Field field : fields) {
            boolean isSkipped = !Serializable.class.isAssignableFrom(field.getDeclaringClass());
            if (isSkipped && !isBlank(field, value)) {
                atRisk.add(field);
            }
        }
        if (atRisk.isEmpty() || !needsHooks) {
            return !atRisk.isEmpty();
        }

        // Only a copy shows what the hooks do.
        Object copy = Utils.javaDeserialize(Utils.javaSerialize(value), Object.class);
        return type.isInstance(copy) && atRisk.stream().anyMatch(field -> isBlank(field, copy));
    }

    private boolean isBlank(Field field, Object owner) {
        return Objects.deepEquals(get(field, owner), get(field, blank));
    }

    /** Reads an accessible field. */
    static Object get(Field field, Object owner) {
        try {
            return field.get(owner);
        } catch (IllegalAccessException e) {
            throw new IllegalStateException(e);
        }
    }

    static boolean isOfJdk(Class<?> type) {
        return type.getClassLoader() == null || type.getClassLoader() == ClassLoader.getPlatformClassLoader();
    }

    private static List<Field> stateOf(Class<?> level) {
        List<Field> state = new ArrayList<>(Arrays.asList(level.getDeclaredFields()));
        state.removeIf(field -> Modifier.isStatic(field.getModifiers()));

        // The enclosing object of an inner class is usually the bolt.
        state.removeIf(field -> field.isSynthetic() && field.getName().startsWith("this$"));

        // Classes such as `AbstractList` have only caches and counters.
        if (isOfJdk(level) && Modifier.isAbstract(level.getModifiers())) {
            state.removeIf(field -> Modifier.isTransient(field.getModifiers()));
        }

        state.sort(Comparator.comparing(Field::getName));
        return state;
    }

    /** A map's view of its keys, values or entries would become a copy that no longer follows the map. */
    private static boolean mayCacheView(Field field) {
        boolean isView = Set.class.isAssignableFrom(field.getType()) || field.getType() == Collection.class;
        return isView && !Modifier.isFinal(field.getModifiers());
    }

    private static boolean declaresHook(Class<?> level) {
        return Arrays.stream(level.getDeclaredMethods()).map(Method::getName).anyMatch(HOOKS::contains);
    }

    private static boolean hasDefaultConstructor(Class<?> type) {
        return Arrays.stream(type.getDeclaredConstructors()).anyMatch(it -> it.getParameterCount() == 0);
    }
}
