package visits;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Counts the visits of each session, with the default settings of Spring Session. */
@SpringBootApplication
@RestController
public class Visits {
  public static void main(String[] args) {
    SpringApplication.run(Visits.class, args);
  }

  @GetMapping("/visit")
  int visit(HttpSession session) {
    int count = session.getAttribute("count") instanceof Integer earlier ? earlier + 1 : 1;
    session.setAttribute("count", count);
    return count;
  }

  /** Gives the session a new id, as Spring Security does at a login. Spring Session then sends RENAME. */
  @GetMapping("/login")
  int login(HttpServletRequest request) {
    request.changeSessionId();
    return visit(request.getSession());
  }

  @GetMapping("/logout")
  void logout(HttpSession session) {
    session.invalidate();
  }
}
