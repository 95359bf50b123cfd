package tenure.spring;

import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.IntStream;
import org.springframework.expression.Expression;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.Literal;
import org.springframework.expression.spel.ast.Operator;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.expression.spel.standard.SpelExpression;
import tenure.InvalidArgumentException;

/**
 * SpEL reads an unknown variable as null. With a typo in {@code 'a' + #id}, all calls would share a
 * key.
 */
final class Variables {
  private Variables() {}

  /** {@code names} is null for a class that was compiled without them. */
  static void check(String field, Expression expression, String[] names, int count) {
    Set<String> known = new HashSet<>(List.of("#root", "#this"));
    for (int i = 0; i < count; i++) {
      known.addAll(List.of("#a" + i, "#p" + i));
      if (names != null) {
        known.add("#" + names[i]);
      }
    }
    String hint =
        names == null
            ? "compile with -parameters, or write #p0"
            : "it has " + Arrays.toString(names);
    check(field, ((SpelExpression) expression).getAST(), known, hint);
  }

  private static void check(String field, SpelNode node, Set<String> known, String hint) {
    if (node instanceof VariableReference && !known.contains(node.toStringAST())) {
      throw new InvalidArgumentException(
          field,
          "names " + node.toStringAST() + ", which is not a parameter of the method: " + hint);
    }
    for (int i = 0; i < node.getChildCount(); i++) {
      check(field, node.getChild(i), known, hint);
    }
  }

  /** Whether the expression only combines literals. A bean or a method may give any value. */
  static boolean isConstant(Expression expression) {
    return isConstant(((SpelExpression) expression).getAST());
  }

  private static boolean isConstant(SpelNode node) {
    return node instanceof Literal
        || (node instanceof Operator
            && IntStream.range(0, node.getChildCount())
                .mapToObj(node::getChild)
                .allMatch(Variables::isConstant));
  }
}
