# A load balancer with TLS, and a service that deploys blue/green behind it.

resource "aws_acm_certificate" "shop" {
  domain_name       = "shop.example.com"
  validation_method = "DNS"
}

resource "aws_lb" "main" {
  name            = "main"
  subnets         = aws_subnet.private[*].id
  security_groups = [aws_security_group.inline.id]
  idle_timeout    = 120
  tags            = { stage = var.stage }
}

resource "aws_lb_target_group" "shop" {
  for_each             = toset(["blue", "green"])
  name                 = each.key
  vpc_id               = aws_vpc.main.id
  target_type          = "ip"
  protocol             = "HTTP"
  port                 = 8080
  deregistration_delay = 5 * var.stage
  health_check {
    matcher  = "200-399"
    interval = 10 * var.stage
  }
  stickiness {
    type    = "lb_cookie"
    enabled = var.stage == 2
  }
}

resource "aws_lb_target_group" "tcp" {
  name        = "tcp"
  vpc_id      = aws_vpc.main.id
  target_type = "ip"
  protocol    = "TCP"
  port        = 5432
}

resource "aws_lb_target_group_attachment" "database" {
  target_group_arn = aws_lb_target_group.tcp.arn
  target_id        = "192.0.2.5"
}

resource "aws_lb_listener" "http" {
  load_balancer_arn = aws_lb.main.arn
  port              = 80
  default_action {
    type = "redirect"
    redirect {
      protocol    = "HTTPS"
      port        = "443"
      status_code = "HTTP_301"
    }
  }
}

resource "aws_lb_listener" "https" {
  load_balancer_arn = aws_lb.main.arn
  port              = 443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate.shop.arn
  ssl_policy        = "ELBSecurityPolicy-TLS13-1-2-2021-06"
  default_action {
    type = "fixed-response"
    fixed_response {
      content_type = "text/plain"
      status_code  = "404"
      message_body = "nothing in stage ${var.stage}"
    }
  }
}

resource "aws_lb_listener_rule" "shop" {
  listener_arn = aws_lb_listener.https.arn
  priority     = 10 * var.stage
  condition {
    path_pattern {
      values = ["/", "/stage-${var.stage}/*"]
    }
  }
  condition {
    query_string {
      value = "x"
    }
  }
  action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.shop["blue"].arn
  }
  # A blue/green deployment changes the weights.
  lifecycle {
    ignore_changes = [action]
  }
}

resource "aws_ecs_task_definition" "shop" {
  family                = "shop"
  network_mode          = "awsvpc"
  container_definitions = jsonencode([{ name = "web", image = "busybox", memory = 16, portMappings = [{ containerPort = 8080 }] }])
}

resource "aws_ecs_service" "shop" {
  name            = "shop"
  cluster         = "default"
  task_definition = aws_ecs_task_definition.shop.arn
  desired_count   = 0
  network_configuration {
    subnets = aws_subnet.private[*].id
  }
  deployment_configuration {
    strategy             = "BLUE_GREEN"
    bake_time_in_minutes = var.stage
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.shop["blue"].arn
    container_name   = "web"
    container_port   = 8080
    advanced_configuration {
      alternate_target_group_arn = aws_lb_target_group.shop["green"].arn
      production_listener_rule   = aws_lb_listener_rule.shop.arn
      role_arn                   = aws_iam_role.web["task"].arn
    }
  }
}
